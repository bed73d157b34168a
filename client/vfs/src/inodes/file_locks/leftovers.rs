//! Pure: leftovers, the ranges in which the cluster may have more locks of an owner than the owner believes. They come
//! from unanswered requests, from unlocks, and from closed files whose owner number the kernel has reused.
//!
//! Invariant: a repair only weakens locks, so it never waits for another owner.

use super::{Claim, FileLocks, LockKind, Mark, OwnerLocks, ReleasedOwners, taker, unlock_all};
use crate::{Fh, LockOwner};
use holdfast_common::Ino;
use holdfast_data::{HasSession, SessionId};
use holdfast_proto::pb;
use holdfast_proto::range_lock::{Held, Mode, Range};

/// One step that brings the cluster in line with what an owner believes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Repair {
    Cancel {
        owner: LockOwner,
        wait: u64,
    },
    /// An unlock or a downgrade. The latter is valid only in the `session` that has the owner's read lock.
    Weaken {
        op: pb::SetLockOp,
        range: Range,
        session: Option<SessionId>,
    },
}

impl Mark {
    fn add_leftover(&mut self, range: Range) {
        self.left.lock(Held { range, owner: taker(Fh(0)), mode: Mode::Exclusive, pid: 0 });
    }

    pub(super) fn give_up(&mut self, range: Range) {
        unlock_all(&mut self.taken, range);
        self.holds &= !self.taken.is_empty();
        self.mode = None;
        self.add_leftover(range);
    }

    /// flock(2) gives a shared lock up when it asks for the exclusive one, whatever the result.
    pub(super) fn give_up_for(&mut self, claim: Claim) {
        if claim.kind == LockKind::Flock && self.held().any(|held| held.mode < claim.mode) {
            self.give_up(Range::ALL);
        }
    }

    /// The first leftover, and the mode that it should have. Spares the bytes that a request is asking for.
    fn next_leftover(&mut self, is_lost: bool) -> Option<(Range, pb::LockMode)> {
        if self.left.is_empty() {
            return None;
        }
        let kept = if is_lost { &[] } else { self.taken.as_slice() };
        for held in kept.iter().filter(|held| held.mode == Mode::Exclusive) {
            unlock_all(&mut self.left, held.range);
        }
        let mut left = self.left.clone();
        self.pending.iter().for_each(|range| unlock_all(&mut left, *range));
        let range = left.as_slice().first()?.range;
        let common = |held: &Held| Range::new(range.first.max(held.range.first), range.last.min(held.range.last));
        Some(kept.iter().find_map(common).map_or((range, pb::LockMode::Unlock), |range| (range, pb::LockMode::Shared)))
    }
}

impl OwnerLocks {
    /// A request has failed, but the cluster may have granted it. A downgrade cannot be undone, so it loses the lock.
    pub(super) fn may_have_got(&mut self, claim: Claim) {
        let mark = &mut self.marks[claim.kind as usize];
        mark.add_leftover(claim.range);
        self.holder.has_lost |= mark.is_weakened_by(claim);
    }

    /// The cluster may have any lock of this owner.
    pub(crate) fn doubt_all(&mut self) {
        self.marks.iter_mut().for_each(|mark| mark.add_leftover(Range::ALL));
    }

    pub(crate) fn needs_repair(&self) -> bool {
        !self.abandoned.is_empty() || self.marks.iter().any(|mark| !mark.left.is_empty())
    }
}

impl FileLocks {
    /// The owner unlocks these bytes. They are a leftover, which repairs spare until `end_unlock`.
    pub(crate) fn begin_unlock(&mut self, owner: LockOwner, kind: LockKind, range: Range) {
        if let Some(locks) = self.owners.get_mut(&owner) {
            let mark = &mut locks.marks[kind as usize];
            mark.give_up(range);
            mark.pending.push(range);
        }
    }

    /// Without `is_done`, the leftover stays.
    pub(crate) fn end_unlock(&mut self, op: &pb::SetLockOp, kind: LockKind, range: Range, is_done: bool) {
        if let Some(locks) = self.owners.get_mut(&LockOwner::new(op.owner)) {
            locks.marks[kind as usize].end_pending(range);
        }
        if is_done {
            self.forget_leftover(op, range);
        }
    }

    /// A request has failed before this process has sent it. `repeated`: its number, if an earlier process may have.
    pub(crate) fn fail_unsent(&mut self, owner: LockOwner, claim: Claim, repeated: Option<u64>) {
        let Some(locks) = self.owners.get_mut(&owner) else { return };
        locks.marks[claim.kind as usize].give_up_for(claim);
        if let Some(wait) = repeated.filter(|wait| locks.inherited.remove(wait)) {
            locks.abandoned.insert(wait);
            locks.may_have_got(claim);
        }
    }

    /// The requests of an earlier process that have not come again never will: their callers were killed.
    pub(crate) fn abandon_inherited(&mut self, owner: LockOwner) {
        if let Some(locks) = self.owners.get_mut(&owner).filter(|locks| !locks.inherited.is_empty()) {
            locks.abandoned.append(&mut locks.inherited);
            locks.doubt_all();
        }
    }

    /// None: the owner needs no repair.
    pub(crate) fn begin_repair(&mut self, owner: LockOwner) -> Option<ReleasedOwners> {
        self.remove_if_idle(owner);
        self.owners.get(&owner)?.needs_repair().then(|| self.begin_release(Vec::new()))
    }

    /// Waits come first, because the cluster may grant one until it is cancelled.
    pub(crate) fn next_repair(&mut self, ino: Ino) -> Option<Repair> {
        for (&owner, locks) in &mut self.owners {
            if let Some(&wait) = locks.abandoned.first() {
                return Some(Repair::Cancel { owner, wait });
            }
            for kind in [LockKind::Flock, LockKind::Range] {
                let Some((range, mode)) = locks.marks[kind as usize].next_leftover(locks.holder.has_lost) else {
                    continue;
                };
                let op = pb::SetLockOp {
                    ino: ino.get(),
                    owner: owner.get(),
                    kind: kind.to_wire().into(),
                    mode: mode.into(),
                    range: Some(range.to_wire()),
                    pid: locks.holder.locker,
                    ..Default::default()
                };
                let session = (mode == pb::LockMode::Shared).then_some(locks.holder.session());
                return Some(Repair::Weaken { op, range, session });
            }
        }
        None
    }

    pub(crate) fn forget_wait(&mut self, owner: LockOwner, wait: u64) {
        if let Some(locks) = self.owners.get_mut(&owner) {
            locks.abandoned.remove(&wait);
        }
        self.remove_if_idle(owner);
    }

    /// The cluster has done an unlock or a downgrade.
    pub(crate) fn forget_leftover(&mut self, op: &pb::SetLockOp, range: Range) {
        let kind = if op.kind() == pb::LockKind::Flock { LockKind::Flock } else { LockKind::Range };
        let owner = LockOwner::new(op.owner);
        if let Some(locks) = self.owners.get_mut(&owner).filter(|locks| locks.abandoned.is_empty()) {
            let mark = &mut locks.marks[kind as usize];
            // The owner may have given the read lock up meanwhile.
            let is_kept = mark.held().any(|held| held.range.first <= range.first && range.last <= held.range.last);
            if op.mode() == pb::LockMode::Unlock || is_kept {
                unlock_all(&mut mark.left, range);
            }
        }
        self.remove_if_idle(owner);
    }
}
