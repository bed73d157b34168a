//! Pure bookkeeping: locks whose session has ended. They stay in their marks, so they end as all others do.

use super::{LockKind, Locks, WaitState};
use crate::Fh;
use crate::inodes::file_locks::{Authority, FileLocks, OwnerLocks};
use holdfast_notes::kinds::Holder;
use holdfast_proto::pb;
use std::collections::BTreeSet;

impl OwnerLocks {
    fn holds_under(&self, session: u64) -> bool {
        self.holds() && !self.holder.has_lost && self.holder.session == session
    }
}

impl Locks {
    /// Ends the waits and delegations of earlier sessions. Returns the files with locks of those, and the sessions.
    pub(crate) fn lapse(&self, current: u64) -> BTreeSet<(u64, u64)> {
        self.waits.lock().values().for_each(|wait| _ = wait.send_replace(WaitState::Lost));
        let mut lapsed = BTreeSet::new();
        self.inodes.each_locks(|(ino, file)| {
            self.end_delegation(ino, file, current);
            let holders = file.owners.values().filter(|locks| locks.holds() && !locks.holder.has_lost);
            lapsed.extend(holders.map(|locks| (ino, locks.holder.session)).filter(|(_, under)| *under != current));
        });
        lapsed
    }

    pub(crate) fn end_delegation(&self, ino: u64, file: &mut FileLocks, current: u64) {
        if matches!(&file.authority, Authority::Mount(delegated) if delegated.session != current) {
            file.authority = Authority::Cluster;
            self.note_delegation(ino, None);
        }
    }

    pub(crate) fn retake_op(&self, ino: u64, session: u64) -> pb::RetakeLocksOp {
        let mut op = pb::RetakeLocksOp { ino, session, locks: Vec::new() };
        for (owner, locks) in self.inodes.locks(ino).owners.iter().filter(|(_, locks)| locks.holds_under(session)) {
            let own = |lock| pb::DelegatedLock { owner: *owner, pid: locks.holder.locker, ..lock };
            op.locks.extend(locks.ranges(|mark| mark.holds).map(own));
        }
        op
    }

    /// `retaken`: under which session. Returns the holders with their handles.
    pub(crate) fn end_lapse(&self, (ino, session): (u64, u64), retaken: Option<u64>) -> Vec<(Holder, BTreeSet<Fh>)> {
        let (mut file, mut holders) = (self.inodes.locks(ino), Vec::new());
        for locks in file.owners.values_mut().filter(|locks| locks.holds_under(session)) {
            (locks.holder.session, locks.holder.has_lost) = (retaken.unwrap_or(session), retaken.is_none());
            // Or a close would take it again (return_locks.rs).
            locks.marks[LockKind::Flock as usize].mode.take_if(|_| retaken.is_none());
            holders.push((locks.holder, locks.fhs.clone()));
        }
        file.owners.keys().for_each(|owner| self.note_owner(ino, *owner, &file));
        holders
    }

    /// Those who have lost a lock of the file, and not given it up.
    pub(crate) fn losers(&self, ino: u64) -> Vec<Holder> {
        let losers = |file: &mut FileLocks| {
            let holders = file.owners.values().filter(|locks| locks.holds()).map(|locks| locks.holder);
            holders.filter(|holder| holder.has_lost).collect()
        };
        self.inodes.with_locks(ino, losers).unwrap_or_default()
    }
}
