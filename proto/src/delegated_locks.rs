//! Pure: the locks of one file that a session grants by itself, as they travel between the session and the cluster.

use crate::limits::{DELEGATED_LOCKS_MAX, LOCKS_FILE_MAX};
use crate::pb;
use crate::range_lock::{Held, Mode, Owner, Range, RangeLocks};

/// All locks of the file. They belong to one session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DelegatedLocks {
    pub flocks: RangeLocks,
    pub ranges: RangeLocks,
}

impl DelegatedLocks {
    pub fn count(&self) -> usize {
        self.flocks.as_slice().len() + self.ranges.as_slice().len()
    }

    pub fn of_mut(&mut self, kind: pb::LockKind) -> &mut RangeLocks {
        if kind == pb::LockKind::Flock { &mut self.flocks } else { &mut self.ranges }
    }

    pub fn to_wire(&self) -> Vec<pb::DelegatedLock> {
        let flocks = self.flocks.as_slice().iter().map(|held| (pb::LockKind::Flock, held));
        let ranges = self.ranges.as_slice().iter().map(|held| (pb::LockKind::Range, held));
        let wire = |(kind, held): (pb::LockKind, &Held)| pb::DelegatedLock {
            kind: kind.into(),
            owner: held.owner.number,
            mode: held.mode.to_wire().into(),
            range: Some(held.range.to_wire()),
            pid: held.pid,
        };
        flocks.chain(ranges).map(wire).collect()
    }

    /// None: these cannot be the locks of a file, or are too many.
    pub fn from_wire(session: u64, locks: &[pb::DelegatedLock]) -> Option<DelegatedLocks> {
        let mut all = DelegatedLocks::default();
        for lock in locks {
            let held = decode(session, lock)?;
            let of_kind = all.of_mut(lock.kind());
            if of_kind.in_the_way(&held).next().is_some() {
                return None;
            }
            of_kind.lock(held);
        }
        (all.count() <= DELEGATED_LOCKS_MAX).then_some(all)
    }

    /// The same for a wide delegation. Its locks must be as `to_wire` lists them, so that one pass checks them.
    pub fn from_wide_wire(session: u64, locks: &[pb::DelegatedLock]) -> Option<DelegatedLocks> {
        if locks.len() > LOCKS_FILE_MAX {
            return None;
        }
        let (flocks, ranges): (Vec<_>, Vec<_>) = locks.iter().partition(|lock| lock.kind() == pb::LockKind::Flock);
        let check = |locks: Vec<_>| {
            RangeLocks::from_sorted(locks.into_iter().map(|lock| decode(session, lock)).collect::<Option<_>>()?)
        };
        Some(DelegatedLocks { flocks: check(flocks)?, ranges: check(ranges)? })
    }

    /// Takes a lock that conflicts with no other, or unlocks. An invalid change does nothing.
    pub fn change(&mut self, session: u64, change: &pb::DelegatedLock) {
        let locks = self.of_mut(change.kind());
        if let Some(held) = decode(session, change) {
            locks.lock(held);
        } else if change.mode() == pb::LockMode::Unlock
            && let Some(range) = change.range.as_ref().and_then(Range::from_wire)
        {
            locks.unlock(Owner { session, number: change.owner }, range);
        }
    }
}

fn decode(session: u64, lock: &pb::DelegatedLock) -> Option<Held> {
    let range = Range::from_wire(lock.range.as_ref()?)?;
    let mode = Mode::from_wire(lock.mode())?;
    let held = Held { range, owner: Owner { session, number: lock.owner }, mode, pid: lock.pid };
    (lock.kind() != pb::LockKind::Unspecified).then_some(held)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lock(owner: u64, mode: pb::LockMode, (first, last): (u64, u64)) -> pb::DelegatedLock {
        let range = Some(pb::LockRange { first, last });
        pb::DelegatedLock { kind: pb::LockKind::Range.into(), owner, mode: mode.into(), range, pid: 5 }
    }

    #[test]
    fn locks_travel_whole_and_impossible_ones_do_not() {
        use pb::LockMode::{Exclusive, Shared, Unlock};
        let flock = pb::DelegatedLock { kind: pb::LockKind::Flock.into(), ..lock(1, Exclusive, (0, 9)) };
        let sent = [flock, lock(1, Shared, (0, 9)), lock(2, Shared, (5, 20))];
        let locks = DelegatedLocks::from_wire(7, &sent).expect("are sound");
        assert_eq!((locks.count(), locks.to_wire()), (3, sent.to_vec()));
        let none = pb::DelegatedLock { kind: 0, ..flock };
        let wrong = [lock(2, Exclusive, (9, 9)), lock(3, Unlock, (50, 60)), lock(3, Shared, (6, 5)), none];
        for wrong in wrong {
            assert_eq!(DelegatedLocks::from_wire(7, &[&sent[..], &[wrong]].concat()), None, "{wrong:?}");
        }
        let many: Vec<_> = (0..=DELEGATED_LOCKS_MAX as u64).map(|n| lock(1, Shared, (2 * n, 2 * n))).collect();
        assert!(DelegatedLocks::from_wire(7, &many).is_none() && DelegatedLocks::from_wire(7, &many[1..]).is_some());
    }
}
