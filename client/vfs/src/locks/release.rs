//! Releasing locks. An unlock, a close and the last close of an open file (FUSE_RELEASE) all take these steps:
//!
//! 1. `begin_release` finds the locks that end. After a close, new requests for the file wait from here on.
//! 2. `flush_for_release` commits the data that was written under them.
//! 3. `send_release` cancels abandoned waits, and removes the locks from the delegation or from the cluster.
//! 4. `end_release` updates the hand-over state, and wakes the requests in `wait_for_releases`.
//!
//! Invariant: no other client gets a lock before the data that was written under it is committed or discarded.

use super::table::Dropping;
use super::table::delegation::Way;
use super::table::releases::Release;
use super::{Locks, RETRY_INTERVAL, repair, send_in_order};
use crate::inodes::file_locks::{Close, LockKind, Trigger};
use crate::lock_request::{LockRequest, range_of};
use crate::{Fh, FileHandle, LockOwner, RequestContext};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_data::OnFailure;
use holdfast_meta::Meta;
use holdfast_proto::limits::LOCK_OWNERS_MAX;
use holdfast_proto::range_lock::{Mode, Range};
use holdfast_proto::{FsErrno, pb};

impl Locks {
    /// All four steps for an unlock. The lock ends also if the caller gets an error: then a task retries.
    pub(crate) async fn release_range(
        &self,
        cx: RequestContext<'_>,
        handle: &FileHandle,
        kind: LockKind,
        op: pb::SetLockOp,
    ) -> Result<(), ClientError> {
        let (ino, owner) = (Ino::new(op.ino), LockOwner::new(op.owner));
        if !self.table.begin_range_release(ino, owner, kind) {
            return Ok(());
        }
        let range = range_of(&op).ok_or(FsErrno::Inval)?;
        let strongest = self.table.strongest_released(ino, Trigger::Unlock { owner, kind, range });
        // Only an earlier process of the mount can have left an unlock half done.
        if strongest.is_none() && !cx.is_repeated() {
            return Ok(());
        }
        self.fence.discard_fenced_pages(ino, |lost| lost == owner).await;
        self.writer.save_data_of_dead_writers().await;
        let flushed = self.writer.flush_for_release(handle, strongest, OnFailure::Keep).await;

        self.table.change_if_known(ino, owner, |file| file.begin_unlock(owner, kind, range));
        let sent = self.send_unlock(op, range).await;
        self.repair_locks(ino, owner, |file| file.end_unlock(&op, kind, range, sent.is_ok()));
        sent.and(flushed)
    }

    async fn send_unlock(&self, op: pb::SetLockOp, range: Range) -> Result<(), ClientError> {
        let ino = Ino::new(op.ino);
        let here = || {
            let unlocked = self.table.unlock_here(&op, range);
            if unlocked.is_none() {
                self.make_room(ino);
            }
            unlocked
        };
        // Lives until the end, so that no delegation begins meanwhile.
        let way = self.table.decide(ino, here).await?;
        if let Way::Cluster(_) = &way {
            match send_in_order(&self.meta, None, op).await {
                Ok(_) | Err(ClientError::SessionLost | ClientError::Refused(FsErrno::Stale)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Step 3 for a close. An owner that was granted nothing does not wait for the cluster.
    pub(crate) async fn finish_release(&self, release: Release) {
        match release.dropping {
            Some(dropping) if release.strongest.is_some() => self.send_release(dropping).await,
            Some(dropping) => self.release_in_background(dropping),
            None => {}
        }
    }

    pub(crate) fn release_in_background(&self, dropping: Dropping) {
        dropping.note_closed();
        task::spawn(retry_send_release(self.meta.clone(), dropping));
    }

    /// If the cluster does not answer, the close returns, and a task retries.
    pub(crate) async fn send_release(&self, dropping: Dropping) {
        let asked = send_release_once(&self.meta, &dropping).await;
        if let Err(error @ ClientError::Unavailable(_)) = &asked {
            tracing::warn!(ino = dropping.ino.get(), %error, "cannot release the locks of a closed file; retrying");
            self.release_in_background(dropping);
        } else if let Err(error) = asked {
            log_failure(dropping.ino, &error);
        }
    }

    pub(crate) async fn unlock(
        &self,
        cx: RequestContext<'_>,
        handle: &FileHandle,
        request: &LockRequest,
    ) -> Result<(), ClientError> {
        self.release_range(cx, handle, request.kind, request.op(handle.ino)).await
    }

    /// Call it before close(2) returns. The descriptor may be the last one of its open file.
    pub(crate) async fn expect_last_close(&self, ino: Ino, fh: Fh) {
        // Before and after: others may ask for the lock in between.
        self.table.closed(ino, fh);
        self.take_delegation_for_close(ino, fh).await;
        self.table.closed(ino, fh);
    }

    /// If this is the last descriptor, its lock must not be in anybody's way once close(2) has returned. So this mount
    /// takes the delegation. Another client's request then causes a recall, which waits for the last close.
    async fn take_delegation_for_close(&self, ino: Ino, fh: Fh) {
        let is_held = || self.table.flock_at_cluster(ino, fh);
        if !self.options.leases || is_held().is_none() {
            return;
        }
        let Ok(session) = self.fence.session_after_reclaim().await else { return };
        let Ok(Way::Cluster(asking)) = self.table.way_of_close(ino).await else { return };
        // Asked again, because an unlock may have come first. Now none can.
        let Some((owner, mode)) = is_held().filter(|_| asking.is_alone) else { return };
        let kind = pb::LockKind::Flock.into();
        let range = Some(Range::ALL.to_wire());
        let owner = owner.get();
        let op = pb::SetLockOp { ino: ino.get(), owner, kind, mode: mode.into(), range, ..Default::default() };
        match self.ask_for_lock(session, op, asking).await {
            Ok(reply) if reply.delegation.is_some() => {}
            Ok(_) | Err(ClientError::Refused(_)) => self.table.cluster_has_kept(ino),
            Err(error) => {
                tracing::debug!(ino = ino.get(), %error, "a lock may last for a moment longer than its close")
            }
        }
    }

    /// The strongest lock that a close ends.
    pub(crate) fn ending_lock(&self, ino: Ino, close: Close) -> Option<Mode> {
        self.table.strongest_released(ino, Trigger::Close(close))
    }

    /// Step 1 for a close.
    pub(crate) fn begin_release(&self, ino: Ino, close: Close) -> Release {
        self.table.begin_release(ino, close)
    }

    /// Waits until no close releases locks of the file.
    pub(crate) async fn wait_for_releases(&self, ino: Ino) {
        self.table.wait_for_releases(ino).await;
    }

    /// Call it before a close, which may end a lost lock. What its program has stored in mappings is refused first.
    pub(crate) async fn discard_fenced_at_close(&self, ino: Ino, fh: Fh, owner: LockOwner) {
        let may_end = |lost| lost == owner || self.table.handles_of(ino, lost).contains(&fh);
        self.fence.discard_fenced_pages(ino, may_end).await;
    }

    /// The same before the release of a handle.
    pub(crate) async fn discard_fenced_at_release(&self, ino: Ino, fh: Fh) {
        // A close has discarded the pages already, and its program may have made valid changes since.
        let ends_by_munmap =
            |lost| self.table.handles_of(ino, lost).contains(&fh) && !self.table.is_just_closed(ino, lost);
        self.fence.discard_fenced_pages(ino, ends_by_munmap).await;
    }
}

/// Cancels waits first. A lock that is granted in between is released with the others.
async fn send_release_once(meta: &Meta, dropping: &Dropping) -> Result<(), ClientError> {
    let ino = dropping.ino;
    for wait in &dropping.waits {
        send_in_order(meta, None, pb::CancelLockOp { ino: ino.get(), wait: *wait }).await?;
    }
    repair::run(meta, &dropping.locks, ino).await?;
    let _asking = match dropping.locks.decide(ino, || dropping.locks.drop_here(ino, &dropping.owners)).await? {
        Way::Here(()) => return Ok(()),
        Way::Cluster(asking) => asking,
    };
    for owners in dropping.owners.chunks(LOCK_OWNERS_MAX) {
        let owners = owners.iter().copied().map(LockOwner::get).collect();
        send_in_order(meta, None, pb::DropLocksOp { ino: ino.get(), owners }).await?;
    }
    Ok(())
}

/// Tries until the cluster answers. A lock that is not released blocks others for as long as the session lasts.
async fn retry_send_release(meta: Meta, dropping: Dropping) {
    loop {
        match send_release_once(&meta, &dropping).await {
            Err(_) if meta.has_stopped() => return,
            Err(ClientError::Unavailable(_)) => tokio::time::sleep(RETRY_INTERVAL).await,
            Ok(()) => return,
            Err(error) => {
                log_failure(dropping.ino, &error);
                return;
            }
        }
    }
}

fn log_failure(ino: Ino, error: &ClientError) {
    tracing::warn!(
        ino = ino.get(),
        %error,
        "cannot release the locks of a closed file; they stay until the session ends, by an unmount or `cluster evict`"
    );
}
