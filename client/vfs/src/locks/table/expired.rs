//! Pure bookkeeping: locks whose session has expired. They stay in their marks, so they end as all others do.

use super::{LockTable, WaitState};
use crate::inodes::file_locks::{Authority, FileLocks, LockKind, OwnerLocks};
use crate::{Fh, LockOwner};
use holdfast_common::Ino;
use holdfast_data::{HasSession, SessionId};
use holdfast_notes::kinds::Holder;
use holdfast_proto::pb;
use std::collections::{BTreeMap, BTreeSet};

/// The locks that one expired session had in one file. They are reclaimed or lost together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ExpiredLocks {
    pub ino: Ino,
    pub session: SessionId,
}

impl OwnerLocks {
    fn holds_under(&self, session: SessionId) -> bool {
        self.holds() && !self.holder.has_lost && self.holder.session() == session
    }
}

impl LockTable {
    /// Ends the waits and delegations of earlier sessions. Returns the locks of those sessions.
    pub(crate) fn expire(&self, current: SessionId) -> BTreeSet<ExpiredLocks> {
        self.waits.lock().values().for_each(|wait| _ = wait.send_replace(WaitState::Lost));
        let mut expired = BTreeSet::new();
        self.inodes.each_locks(|(ino, file)| {
            self.end_delegation(ino, file, current);
            let holders = file.owners.values().filter(|locks| locks.holds() && !locks.holder.has_lost);
            let sessions = holders.map(|locks| locks.holder.session()).filter(|session| *session != current);
            expired.extend(sessions.map(|session| ExpiredLocks { ino, session }));
        });
        expired
    }

    /// False: the file had no delegation of an earlier session.
    pub(crate) fn end_delegation(&self, ino: Ino, file: &mut FileLocks, current: SessionId) -> bool {
        let has_expired = matches!(&file.authority, Authority::Mount(delegated) if delegated.session != current);
        if has_expired {
            file.authority = Authority::Cluster;
            self.note_delegation(ino, None);
        }
        has_expired
    }

    pub(crate) fn reclaim_op(&self, ExpiredLocks { ino, session }: ExpiredLocks) -> pb::RetakeLocksOp {
        let mut op = pb::RetakeLocksOp { ino: ino.get(), session: session.get(), locks: Vec::new() };
        for (owner, locks) in self.inodes.locks(ino).owners.iter().filter(|(_, locks)| locks.holds_under(session)) {
            let own = |lock| pb::DelegatedLock { owner: owner.get(), pid: locks.holder.locker, ..lock };
            op.locks.extend(locks.ranges(|mark| mark.holds).map(own));
        }
        op
    }

    /// The locks belong to `new_session` now, or are lost if there is none. Returns their holders, by owner.
    pub(crate) fn end_reclaim(
        &self,
        expired: ExpiredLocks,
        new_session: Option<SessionId>,
    ) -> BTreeMap<LockOwner, Holder> {
        let mut file = self.inodes.locks(expired.ino);
        let mut holders = BTreeMap::new();
        for (owner, locks) in file.owners.iter_mut().filter(|(_, locks)| locks.holds_under(expired.session)) {
            if let Some(session) = new_session {
                locks.holder.session = session.get();
            } else {
                locks.holder.has_lost = true;
                // Or a close would take it again (last_close.rs).
                locks.marks[LockKind::Flock as usize].mode = None;
            }
            holders.insert(*owner, locks.holder);
        }
        file.owners.keys().for_each(|owner| self.note_owner(expired.ino, *owner, &file));
        holders
    }

    /// Whether an owner has lost a lock of the file, and not released it.
    pub(crate) fn is_lost(&self, ino: Ino, owner: LockOwner) -> bool {
        self.lost_holder(ino, owner).is_some()
    }

    pub(crate) fn lost_holder(&self, ino: Ino, owner: LockOwner) -> Option<Holder> {
        self.inodes
            .with_locks(ino, |file| file.owners.get(&owner).filter(|locks| locks.is_lost()).map(|locks| locks.holder))?
    }

    /// A call fails because of this owner's lost lock.
    pub(crate) fn tell_loss(&self, ino: Ino, owner: LockOwner) {
        self.inodes.with_locks(ino, |file| file.owners.get_mut(&owner).map(|locks| locks.knows_loss = locks.is_lost()));
    }

    /// The handles that an owner has locked the file with.
    pub(crate) fn handles_of(&self, ino: Ino, owner: LockOwner) -> BTreeSet<Fh> {
        let handles = self.inodes.with_locks(ino, |file| file.owners.get(&owner).map(|locks| locks.fhs.clone()));
        handles.flatten().unwrap_or_default()
    }

    /// The handles of the file's locks that a process has opened or locked with.
    pub(crate) fn handles_of_process(&self, ino: Ino, pid: u32) -> Vec<Fh> {
        let handles = |file: &mut FileLocks| {
            let owners = file.owners.values().filter(|locks| [locks.holder.opener, locks.holder.locker].contains(&pid));
            owners.flat_map(|locks| locks.fhs.iter().copied()).collect()
        };
        self.inodes.with_locks(ino, handles).unwrap_or_default()
    }
}
