//! Releasing locks. An unlock, a close and the last close of an open file (FUSE_RELEASE) all take these steps:
//!
//! 1. `begin_release` finds the locks that end. After a close, new requests for the file wait from here on.
//! 2. `flush_for_release` commits the data that was written under them.
//! 3. `send_release` cancels abandoned waits, and removes the locks from the delegation or from the cluster.
//! 4. `end_release` updates the hand-over state, and wakes the requests in `wait_for_releases`.
//!
//! Invariant: no other client gets a lock before the data that was written under it is committed or discarded.

pub(super) mod last_close;
mod repair;

use super::delegation::{Way, range_of};
use super::{Dropping, LockKind, Locks, send_in_order};
use crate::inodes::file_locks::{Close, FileLocks, ReleasedOwners, Trigger};
use crate::{FileHandle, Vfs};
use holdfast_common::error::ClientError;
use holdfast_daemon::task;
use holdfast_data::Unsaved;
use holdfast_meta::MetaApi;
use holdfast_notes::request;
use holdfast_proto::limits::LOCK_OWNERS_MAX;
use holdfast_proto::range_lock::{Mode, Range};
use holdfast_proto::{FsErrno, pb};
use std::sync::Arc;
use std::time::Duration;

/// Between two attempts to send a release or to return a delegation.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The locks that a close ends.
pub(crate) struct Release {
    /// The strongest of them, for step 2.
    pub strongest: Option<Mode>,
    /// Their owners, for step 3. None: there is nothing to send.
    pub dropping: Option<Dropping>,
}

impl Drop for Dropping {
    fn drop(&mut self) {
        self.locks.end_release(self.ino, &self.owners);
    }
}

impl Locks {
    /// Step 1 for a close.
    pub(crate) fn begin_release(self: &Arc<Self>, ino: u64, close: Close) -> Release {
        let strongest = self.strongest_released(ino, Trigger::Close(close));
        let begin = |file: &mut FileLocks| match close {
            Close::Descriptor { owner } => file.remove_owner(owner),
            Close::Last(fh) => {
                let (released, staying) = file.remove_handle(fh);
                staying.into_iter().for_each(|owner| self.note_owner(ino, owner, file));
                released
            }
        };
        let released = self.inodes.with_locks(ino, begin).flatten();
        Release { strongest, dropping: released.map(|owners| self.guard_release(ino, owners)) }
    }

    /// Step 1 for an unlock. Returns whether the owner may hold a lock of this kind.
    pub(super) fn begin_range_release(&self, ino: u64, owner: u64, kind: LockKind) -> bool {
        let begin = |file: &mut FileLocks| {
            let may_hold = file.begin_range_release(owner, kind);
            if may_hold && kind == LockKind::Flock {
                self.note_owner(ino, owner, file);
            }
            may_hold
        };
        self.inodes.with_locks(ino, begin) == Some(true)
    }

    /// The strongest lock that may end.
    pub(crate) fn strongest_released(&self, ino: u64, trigger: Trigger) -> Option<Mode> {
        self.inodes.with_locks(ino, |file| file.strongest_released(trigger))?
    }

    /// The drop of the result takes step 4, in whichever way the release ends.
    pub(super) fn guard_release(self: &Arc<Self>, ino: u64, released: ReleasedOwners) -> Dropping {
        Dropping { locks: self.clone(), ino, owners: released.owners, waits: released.waits }
    }

    /// Step 4 for a close.
    fn end_release(&self, ino: u64, owners: &[u64]) {
        self.inodes.with_locks(ino, |file| {
            file.releases.running -= 1;
            owners.iter().for_each(|owner| self.note_owner(ino, *owner, file));
        });
        self.changed.notify_waiters();
    }

    /// Waits until no close releases locks of the file. Returns how many ever did, so that a refusal can be told from
    /// one that a close has overtaken.
    pub(crate) async fn wait_for_releases(&self, ino: u64) -> u64 {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            let releases = self.inodes.with_locks(ino, |file| file.releases).unwrap_or_default();
            if releases.running == 0 {
                return releases.begun;
            }
            changed.await;
        }
    }

    /// Whether a close has released locks of the file since `begun` had done so, or does so now. A record that was
    /// forgotten meanwhile counts from 0 again, which is a change as well.
    pub(crate) fn has_released_since(&self, ino: u64, begun: u64) -> bool {
        let releases = self.inodes.with_locks(ino, |file| file.releases).unwrap_or_default();
        releases.running > 0 || releases.begun != begun
    }
}

impl<M: MetaApi> Vfs<M> {
    /// All four steps for an unlock. The lock ends also if the caller gets an error: then a task retries.
    pub(crate) async fn release_range(
        &self,
        handle: &FileHandle,
        kind: LockKind,
        op: pb::SetLockOp,
    ) -> Result<(), ClientError> {
        let pb::SetLockOp { ino, owner, .. } = op;
        if !self.locks.begin_range_release(ino, owner, kind) {
            return Ok(());
        }
        let range = range_of(&op).ok_or(FsErrno::Inval)?;
        let strongest = self.locks.strongest_released(ino, Trigger::Unlock { owner, kind, range });
        // Only an earlier process of the mount can have left an unlock half done.
        if strongest.is_none() && !request::is_repeated() {
            return Ok(());
        }
        self.discard_fenced_pages(ino, |lost| lost == owner).await;
        self.save_data_of_dead_writers().await;
        let flushed = self.flush_for_release(handle, strongest, Unsaved::Stays).await;

        self.locks.change_if_known(ino, owner, |file| file.begin_unlock(owner, kind, range));
        let sent = self.send_unlock(op, range).await;
        self.repair_locks(ino, owner, |file| file.end_unlock(&op, kind, range, sent.is_ok()));
        sent.and(flushed)
    }

    async fn send_unlock(&self, op: pb::SetLockOp, range: Range) -> Result<(), ClientError> {
        // Lives until the end, so that no delegation begins meanwhile.
        let way = self.locks.decide(op.ino, || self.locks.unlock_here(&op, range)).await?;
        if let Way::Cluster(_) = &way {
            match send_in_order(&*self.meta, op).await {
                Ok(_) | Err(ClientError::SessionLost | ClientError::Refused(FsErrno::Stale)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Step 2, which a close takes also without locks. `lock`: the strongest lock that ends. `unsaved`: what becomes of
    /// data that cannot be saved. At the end of a write lock, none may stay.
    pub(crate) async fn flush_for_release(
        &self,
        handle: &FileHandle,
        lock: Option<Mode>,
        unsaved: Unsaved,
    ) -> Result<(), ClientError> {
        // Other descriptors of the file may have written under a lock.
        if !handle.writable && lock.is_none() {
            return Ok(());
        }
        self.hear_losses();
        self.data
            .flusher
            .flush_handle(&handle.file, if lock == Some(Mode::Exclusive) { Unsaved::Goes } else { unsaved })
            .await?;
        self.note_saved(handle.ino);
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
        let asked = send_release_once(&*self.meta, &dropping).await;
        if let Err(error @ ClientError::Unavailable(_)) = &asked {
            tracing::warn!(ino = dropping.ino, %error, "cannot release the locks of a closed file; retrying");
            self.release_in_background(dropping);
        } else if let Err(error) = asked {
            log_failure(dropping.ino, &error);
        }
    }
}

/// Cancels waits first. A lock that is granted in between is released with the others.
async fn send_release_once<M: MetaApi>(meta: &M, dropping: &Dropping) -> Result<(), ClientError> {
    let ino = dropping.ino;
    for wait in &dropping.waits {
        send_in_order(meta, pb::CancelLockOp { ino, wait: *wait }).await?;
    }
    repair::run(meta, &dropping.locks, ino).await?;
    let _asking = match dropping.locks.decide(ino, || dropping.locks.drop_here(ino, &dropping.owners)).await? {
        Way::Here(()) => return Ok(()),
        Way::Cluster(asking) => asking,
    };
    for owners in dropping.owners.chunks(LOCK_OWNERS_MAX) {
        send_in_order(meta, pb::DropLocksOp { ino, owners: owners.to_vec() }).await?;
    }
    Ok(())
}

/// Tries until the cluster answers. A lock that is not released blocks others for as long as the session lasts.
async fn retry_send_release<M: MetaApi>(meta: Arc<M>, dropping: Dropping) {
    loop {
        match send_release_once(&*meta, &dropping).await {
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

fn log_failure(ino: u64, error: &ClientError) {
    tracing::warn!(
        ino,
        %error,
        "cannot release the locks of a closed file; they stay until the session ends, by an unmount or `cluster evict`"
    );
}
