//! F_GETLK: which lock keeps a range from being locked.

use crate::Vfs;
use crate::lock_request::LockRequest;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_data::{HasSession, SessionId};
use holdfast_proto::pb;

impl Vfs {
    /// None if no lock does. The process id is given only for locks of this mount: ids of other machines mean nothing
    /// here.
    ///
    /// # Errors
    /// EBADF, EINVAL. EIO: the cluster does not answer.
    pub fn get_lock(&self, request: LockRequest) -> BoxFuture<'_, Result<Option<pb::LockHeld>, ClientError>> {
        Box::pin(async move {
            let handle = self.files.file(request.fh)?;
            let request = self.mappings.with_own_pids(&handle, request);
            self.locks.wait_for_releases(handle.ino).await;
            let range = pb::LockRange { first: request.first, last: request.last };
            let ask = pb::GetLockQuery {
                ino: handle.ino.get(),
                owner: request.owner.get(),
                mode: request.mode.into(),
                range: Some(range),
            };
            let held = self.locks.find_lock(ask).await?;
            let session = SessionId::of(&self.meta);
            Ok(held.map(|held| pb::LockHeld { pid: if held.session() == session { held.pid } else { 0 }, ..held }))
        })
    }
}
