//! Pure bookkeeping: closes that may have ended locks. The last close of an open file ends its flock(2) and OFD locks.
//! close(2) waits for a message that every descriptor sends, but not for the one that says which was the last: the
//! release. So whoever finds a lock in the way first waits for releases that may be on their way.

use super::{LockKind, Locks};
use crate::Fh;
use crate::inodes::file_locks::{Authority, FileLocks};
use holdfast_proto::pb;
use std::time::Duration;
use tokio::time::Instant;

/// The kernel reports the last close of a descriptor in a message of its own, and another thread may read that message
/// after a later request. After this time no such message is on its way.
pub(super) const RELEASE_LAG: Duration = Duration::from_millis(100);
/// The same where another client waits for the answer. A busy machine may need longer, and a wrong answer is final.
const RECALL_LAG: Duration = Duration::from_millis(1_500);
/// The cluster has kept the decision about a file, because others want its locks, too. Until it is asked again.
const KEPT_PAUSE: Duration = Duration::from_secs(1);

impl Locks {
    /// close(2) of a descriptor is about to return.
    pub fn closed(&self, ino: u64, fh: Fh) {
        self.inodes.with_locks(ino, |file| {
            for owner in file.owners.values_mut().filter(|owner| owner.fhs.contains(&fh)) {
                owner.closed = Some(Instant::now());
            }
        });
    }

    /// Whether a close has released locks since a request was refused. The request was sent when `begun` closes had
    /// done so. Waits where the release of a descriptor that was just closed may be on its way.
    pub async fn overtaken(&self, ino: u64, owner: u64, begun: u64) -> bool {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            if self.dropped_since(ino, begun) {
                return true;
            }
            let closed = self.inodes.with_locks(ino, |file| last_close(file, Some(owner))).flatten();
            let Some(closed) = closed else { return false };
            if tokio::time::timeout_at(closed + RELEASE_LAG, changed).await.is_err() {
                return self.dropped_since(ino, begun);
            }
        }
    }

    /// Waits until the closes that have returned before this call have ended their locks.
    pub async fn closes_have_ended(&self, ino: u64) {
        let deadline = Instant::now() + RECALL_LAG;
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            let may_come = |file: &mut FileLocks| {
                file.drops > 0 || last_close(file, None).is_some_and(|closed| closed.elapsed() < RECALL_LAG)
            };
            let waits = self.inodes.with_locks(ino, may_come).unwrap_or(false);
            if !waits || tokio::time::timeout_at(deadline, changed).await.is_err() {
                return;
            }
        }
    }

    /// The flock(2) lock that an open file holds, if the cluster decides about it and may leave that to this mount.
    pub fn flock_at_cluster(&self, ino: u64, fh: Fh) -> Option<(u64, pb::LockMode)> {
        let find = |file: &mut FileLocks| {
            let was_kept = file.kept.is_some_and(|at| at.elapsed() < KEPT_PAUSE);
            if matches!(file.authority, Authority::Mount(_)) || was_kept {
                return None;
            }
            let mut owners = file.owners.iter().filter(|(_, locks)| locks.fhs.contains(&fh));
            owners.find_map(|(owner, locks)| Some((*owner, locks.marks[LockKind::Flock as usize].mode?)))
        };
        self.inodes.with_locks(ino, find).flatten()
    }

    /// Others hold locks of the file, or wait for one.
    pub fn cluster_has_kept(&self, ino: u64) {
        self.inodes.with_locks(ino, |file| file.kept = Some(Instant::now()));
    }
}

/// The last close of a descriptor that somebody else locked with.
fn last_close(file: &FileLocks, owner: Option<u64>) -> Option<Instant> {
    let others = file.owners.iter().filter(|(other, _)| Some(**other) != owner);
    others.filter_map(|(_, locks)| locks.closed).max()
}
