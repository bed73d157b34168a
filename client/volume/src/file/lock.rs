//! Locks of whole files. They are those of flock(2), so programs on mounts see them.

use super::File;
use crate::{Errno, Error, Result};
use holdfast_proto::limits::LOCK_LAST_BYTE;
use holdfast_proto::pb::LockMode;
use holdfast_vfs::locks::{LockKind, LockRequest};
use holdfast_vfs::{Caller, RequestContext};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use tokio::sync::oneshot;

/// Whether the owner of a file has a lock or waits for one. A request goes on when its caller has given up, and then
/// releases what nobody wants.
#[derive(Debug, Default)]
pub(super) struct Wish {
    is_on: AtomicBool,
    /// Held for such a release, so that it cannot end the lock of a later call.
    turn: tokio::sync::Mutex<()>,
}

/// Ends the wish, unless it is forgotten.
struct Wishing<'a>(&'a Wish);

impl Drop for Wishing<'_> {
    fn drop(&mut self) {
        self.0.is_on.store(false, SeqCst);
    }
}

impl File {
    /// Waits until no other open file has a lock, and takes it. The file then has all that earlier holders wrote.
    /// The lock ends with [`unlock`](File::unlock), the close, or the session. A caller that gives up waiting
    /// is left without a lock.
    pub async fn lock(&self) -> Result<()> {
        self.set_lock(LockMode::Exclusive, true).await
    }

    /// The same for a lock that readers share.
    pub async fn lock_shared(&self) -> Result<()> {
        self.set_lock(LockMode::Shared, true).await
    }

    /// As [`lock`](File::lock), without waiting. False: somebody else has one.
    pub async fn try_lock(&self) -> Result<bool> {
        is_taken(self.set_lock(LockMode::Exclusive, false).await)
    }

    /// As [`lock_shared`](File::lock_shared), without waiting.
    pub async fn try_lock_shared(&self) -> Result<bool> {
        is_taken(self.set_lock(LockMode::Shared, false).await)
    }

    /// Saves what was written under the lock, and releases it.
    pub async fn unlock(&self) -> Result<()> {
        self.set_lock(LockMode::Unlock, false).await
    }

    async fn set_lock(&self, mode: LockMode, waits: bool) -> Result<()> {
        self.stream.written(&self.open).await?;
        let (volume, fh) = (self.open.volume.clone(), self.open.fh);
        // Without a thread, no signal ends the wait.
        let caller = Caller { pid: 0, ..volume.parts()?.1 };
        let owner = fh.as_owner();
        let request = LockRequest { fh, owner, kind: LockKind::Flock, mode, first: 0, last: LOCK_LAST_BYTE, pid: 0 };
        let (wish, (tell, told), (confirm, confirmed)) =
            (self.open.wish.clone(), oneshot::channel(), oneshot::channel());
        let wishing = {
            let _turn = wish.turn.lock().await;
            wish.is_on.store(mode != LockMode::Unlock, SeqCst);
            Wishing(&self.open.wish)
        };
        // In a task, which a close ends. Others of this client would wait for a request that stands still.
        volume.runtime().clone().spawn(async move {
            let done = volume.vfs().set_lock(RequestContext::NONE, caller, request, waits).await;
            let has_failed = done.is_err();
            // The caller may give up before the answer, or with the answer unread.
            let _ = tell.send(done);
            if has_failed || confirmed.await.is_ok() {
                return;
            }
            let _turn = wish.turn.lock().await;
            if !wish.is_on.load(SeqCst) {
                let _ = volume
                    .vfs()
                    .set_lock(RequestContext::NONE, caller, LockRequest { mode: LockMode::Unlock, ..request }, false)
                    .await;
            }
        });
        told.await.map_err(|_| Error::Closed)??;
        std::mem::forget(wishing);
        let _ = confirm.send(());
        Ok(())
    }
}

fn is_taken(tried: Result<()>) -> Result<bool> {
    if tried == Err(Errno::Again.into()) { Ok(false) } else { tried.map(|()| true) }
}
