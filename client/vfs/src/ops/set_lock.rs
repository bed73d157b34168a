//! flock(2), F_SETLK and F_SETLKW.

use crate::lock_request::LockRequest;
use crate::{Caller, RequestContext, Vfs};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;

impl Vfs {
    /// `waits`: until the lock is granted, or the caller has a pending signal.
    ///
    /// # Errors
    /// EAGAIN, EDEADLK, ENOLCK, EINTR. EIO: the owner's lock was lost, or the cluster does not answer in time.
    pub fn set_lock<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        request: LockRequest,
        waits: bool,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let handle = self.files.file(request.fh)?;
            self.pages.update(handle.ino, |pages| pages.confirm_replies_to(caller.pid));
            let request = self.mappings.with_own_pids(&handle, request);
            if request.mode == pb::LockMode::Unlock {
                return self.locks.unlock(cx, &handle, &request).await;
            }
            self.mappings.guarded_lock(cx, caller, &handle, &request, waits).await
        })
    }
}
