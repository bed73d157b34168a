//! The last close of an open file ends its flock(2) and OFD locks. close(2) waits for FUSE_FLUSH, which each descriptor
//! sends, but not for FUSE_RELEASE, which reports the last close. So a request that finds a lock in its way first waits
//! for last closes that may be in flight.

use super::LockTable;
use crate::inodes::file_locks::{Authority, FileLocks, LockKind, OwnerLocks};
use crate::{Fh, LockOwner};
use holdfast_common::Ino;
use holdfast_proto::pb;
use holdfast_proto::range_lock::Range;
use std::time::Duration;
use tokio::time::Instant;

/// The kernel reports the last close of a descriptor in a message of its own, and another thread may read that message
/// after a later request. After this time no such message is on its way.
pub(crate) const LAST_CLOSE_LAG: Duration = Duration::from_millis(100);
/// The same where another client waits for the answer. A busy machine may need longer, and a wrong answer is final.
const RECALL_LAG: Duration = Duration::from_millis(1_500);
/// While other processes use the locks of a file, no close asks for its delegation for this long.
const DELEGATION_BACKOFF: Duration = Duration::from_secs(1);

impl LockTable {
    /// close(2) of a descriptor is about to return.
    pub fn closed(&self, ino: Ino, fh: Fh) {
        let has_locks = self.inodes.with_locks(ino, |file| {
            for owner in file.owners.values_mut().filter(|owner| owner.fhs.contains(&fh)) {
                owner.closed = Some(Instant::now());
            }
            !file.owners.is_empty()
        });
        if has_locks == Some(true) {
            self.changed.notify_waiters();
        }
    }

    /// Whether a close of a descriptor that this owner has locked with has just returned.
    pub(crate) fn is_just_closed(&self, ino: Ino, owner: LockOwner) -> bool {
        let closed = self.inodes.with_locks(ino, |file| file.owners.get(&owner)?.closed).flatten();
        closed.is_some_and(|closed| closed.elapsed() < LAST_CLOSE_LAG)
    }

    /// Whether a close has released locks since a request was refused. The request was sent when `begun` closes had
    /// done so. Waits where the release of a descriptor that was just closed may be on its way.
    pub(crate) async fn overtaken(&self, ino: Ino, owner: LockOwner, begun: u64) -> bool {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            if self.has_released_since(ino, begun) {
                return true;
            }
            let closed = self.inodes.with_locks(ino, |file| latest_close(file, Some(owner))).flatten();
            let Some(closed) = closed else { return false };
            if tokio::time::timeout_at(closed + LAST_CLOSE_LAG, changed).await.is_err() {
                return self.has_released_since(ino, begun);
            }
        }
    }

    /// Waits until the closes that have returned before this call have ended their locks.
    pub(crate) async fn wait_for_last_closes(&self, ino: Ino) {
        let deadline = Instant::now() + RECALL_LAG;
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            let may_come = |file: &mut FileLocks| {
                file.releases.running > 0
                    || latest_close(file, None).is_some_and(|closed| closed.elapsed() < RECALL_LAG)
            };
            let waits = self.inodes.with_locks(ino, may_come).unwrap_or(false);
            if !waits || tokio::time::timeout_at(deadline, changed).await.is_err() {
                return;
            }
        }
    }

    /// Waits for the last closes without which the request behind a recall would be refused. `arrived`: the recall.
    pub(crate) async fn wait_for_closes_in_the_way(&self, recall: &pb::RecallLocks, arrived: Instant) {
        // A request that queues gets the lock when the last close has released it.
        if recall.waits {
            return;
        }
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            let deadline =
                self.inodes.with_locks(Ino::new(recall.ino), |file| deadline_of_closes(file, recall, arrived));
            let Some(deadline) = deadline.flatten() else { return };
            if tokio::time::timeout_at(deadline, changed).await.is_err() {
                return;
            }
        }
    }

    /// Call it before a delegation is returned for another process. A holder that keeps closing descriptors, as a
    /// script does with each child, would take the delegation back before that process has asked again.
    pub(crate) fn keep_closes_from_retaking(&self, ino: Ino) {
        self.inodes.with_locks(ino, |file| {
            if latest_close(file, None).is_some_and(|closed| closed.elapsed() < RECALL_LAG) {
                file.delegation_refused = Some(Instant::now());
            }
        });
    }

    /// The flock(2) lock that an open file holds, if the cluster decides about it and may leave that to this mount.
    pub(crate) fn flock_at_cluster(&self, ino: Ino, fh: Fh) -> Option<(LockOwner, pb::LockMode)> {
        let find = |file: &mut FileLocks| {
            let was_refused = file.delegation_refused.is_some_and(|at| at.elapsed() < DELEGATION_BACKOFF);
            if matches!(file.authority, Authority::Mount(_)) || was_refused {
                return None;
            }
            let mut owners = file.owners.iter().filter(|(_, locks)| locks.fhs.contains(&fh));
            owners.find_map(|(owner, locks)| Some((*owner, locks.marks[LockKind::Flock as usize].mode?)))
        };
        self.inodes.with_locks(ino, find).flatten()
    }

    /// Others hold locks of the file, or wait for one.
    pub(crate) fn cluster_has_kept(&self, ino: Ino) {
        self.inodes.with_locks(ino, |file| file.delegation_refused = Some(Instant::now()));
    }
}

/// Until when a release may come that frees the wanted lock. None: no such release is on its way.
fn deadline_of_closes(file: &FileLocks, recall: &pb::RecallLocks, arrived: Instant) -> Option<Instant> {
    if file.releases.running > 0 {
        return Some(arrived + RECALL_LAG);
    }
    let in_the_way = file.owners.values().filter(|locks| recall.wanted.is_none_or(|wanted| conflicts(locks, &wanted)));
    let closed = in_the_way.filter_map(|locks| locks.closed).max()?;
    // A later close shows that the lock was still held when the recall arrived.
    (closed <= arrived).then_some(closed + RECALL_LAG)
}

fn conflicts(locks: &OwnerLocks, wanted: &pb::DelegatedLock) -> bool {
    let range_of = |lock: &pb::DelegatedLock| lock.range.as_ref().and_then(Range::from_wire).unwrap_or(Range::ALL);
    locks.ranges(|_| true).any(|held| {
        let are_shared = held.mode() == pb::LockMode::Shared && wanted.mode() == pb::LockMode::Shared;
        held.kind == wanted.kind && !are_shared && range_of(&held).overlaps(&range_of(wanted))
    })
}

/// The latest close of a descriptor that another owner than `owner` has locked with.
fn latest_close(file: &FileLocks, owner: Option<LockOwner>) -> Option<Instant> {
    let others = file.owners.iter().filter(|(other, _)| Some(**other) != owner);
    others.filter_map(|(_, locks)| locks.closed).max()
}
