//! F_GETLK: which lock keeps a range from being locked.

use crate::Vfs;
use crate::locks::delegation::Way;
use crate::ops::set_lock::{LockRequest, RecallBackoff};
use holdfast_common::error::ClientError;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::range_lock::{Mode, Range};
use holdfast_proto::{FsErrno, pb};

impl<M: MetaApi> Vfs<M> {
    /// None if no lock does. The process id is given only for locks of this mount: ids of other machines mean nothing
    /// here.
    ///
    /// # Errors
    /// EBADF, EINVAL. EIO: the cluster does not answer.
    pub async fn get_lock(&self, request: LockRequest) -> Result<Option<pb::LockHeld>, ClientError> {
        let handle = self.file(request.fh)?;
        let request = self.with_own_pids(&handle, request);
        self.locks.wait_for_releases(handle.ino).await;
        let range = pb::LockRange { first: request.first, last: request.last };
        let ask =
            pb::GetLockQuery { ino: handle.ino, owner: request.owner, mode: request.mode.into(), range: Some(range) };
        let held = self.find_lock(ask).await?;
        let session = self.meta.session();
        Ok(held.map(|held| pb::LockHeld { pid: if held.session == session { held.pid } else { 0 }, ..held }))
    }

    pub(crate) async fn find_lock(&self, ask: pb::GetLockQuery) -> Result<Option<pb::LockHeld>, ClientError> {
        let range = ask.range.as_ref().and_then(Range::from_wire).ok_or(FsErrno::Inval)?;
        // Since Linux 6.6, F_OFD_GETLK may ask for F_UNLCK.
        let mode = Mode::from_wire(ask.mode()).ok_or(FsErrno::Inval)?;
        if self.locks.delegated_since(ask.ino) != Some(0) {
            // A delegation ends with its session.
            self.probe_session(ask.ino).await?;
            self.session_after_reclaim().await?;
        }
        let backoff = RecallBackoff::new();
        loop {
            let _asking = match self.locks.decide(ask.ino, || self.locks.held_here(&ask, (mode, range))).await? {
                Way::Here(held) => return Ok(held),
                Way::Cluster(asking) => asking,
            };
            let reply = self.meta.query(&own_creds(), ask).await?.reply;
            if !reply.delegated {
                return Ok(reply.held);
            }
            if backoff.is_over() {
                // Another client decides, and does not answer. It counts as the holder.
                let mode = pb::LockMode::Exclusive.into();
                let range = Some(Range::ALL.to_wire());
                return Ok(Some(pb::LockHeld { mode, range, ..Default::default() }));
            }
            self.meta.mutate(&own_creds(), pb::DropLocksOp { ino: ask.ino, owners: Vec::new() }).await?;
            backoff.pause().await;
        }
    }
}
