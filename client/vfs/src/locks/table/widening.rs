//! Pure bookkeeping: how many locks a delegation may have. The mount keeps the limits, because only it can count them.
//!
//! Invariant: the wide delegations of a mount have room for at most `WIDE_LOCKS_MAX` locks together.

use super::LockTable;
use crate::inodes::file_locks::{Authority, Delegated, FileLocks, OwnerLocks};
use holdfast_common::Ino;
use holdfast_proto::limits::{DELEGATED_LOCKS_MAX, LOCKS_FILE_MAX, WIDE_LOCKS_MAX};

impl Delegated {
    /// A lock in the middle of another one makes three of one.
    pub(super) fn has_room(&self) -> bool {
        self.locks.count() + 2 < self.count_max
    }
}

impl FileLocks {
    fn wide_room(&self) -> Option<usize> {
        let Authority::Mount(delegated) = &self.authority else { return None };
        Some(delegated.count_max).filter(|count_max| *count_max > DELEGATED_LOCKS_MAX)
    }
}

impl LockTable {
    /// Doubles the room of a full delegation, if the limits allow that. Otherwise gives the files whose delegations
    /// must be returned: near the limit of the session, the cluster has to count all wide ones.
    pub(crate) fn widen(&self, ino: Ino) -> Vec<Ino> {
        let _turn = self.widening.lock();
        let full = self.with_delegated(ino, |delegated| (!delegated.has_room()).then_some(delegated.count_max));
        let Some(count_max) = full.flatten() else { return Vec::new() };
        let mut returned = vec![ino];
        if 2 * count_max > LOCKS_FILE_MAX {
            return returned;
        }
        let mut total = 2 * count_max;
        self.inodes.each_locks(|(other, file)| {
            if other != ino {
                total += file.wide_room().unwrap_or_else(|| file.owners.values().map(OwnerLocks::ranges_count).sum());
                returned.extend(file.wide_room().map(|_| other));
            }
        });
        if total > WIDE_LOCKS_MAX {
            return returned;
        }
        self.with_delegated(ino, |delegated| delegated.count_max = 2 * count_max);
        Vec::new()
    }
}
