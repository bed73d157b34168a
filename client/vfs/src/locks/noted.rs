//! Locks in the notes. The cluster has the locks, and they stay with the session. The next process of the mount must
//! know whose close ends which of them, and which ones this process has granted by itself.
//!
//! Invariant: an owner is noted before its request is sent, and stays noted until the cluster has dropped its locks.

use super::{Dropping, LockKind, Locks};
use crate::Fh;
use crate::inodes::file_locks::{Authority, Delegated, FileLocks, Mark, OwnerLocks};
use holdfast_notes::{Found, kinds};
use holdfast_proto::delegated_locks::DelegatedLocks;
use holdfast_proto::pb;
use tokio::time::Instant;

impl OwnerLocks {
    fn to_note(&self) -> kinds::LockOwner {
        kinds::LockOwner {
            handles: self.fhs.iter().map(|fh| fh.0).collect(),
            waits: self.abandoned.iter().chain(&self.requests).chain(&self.inherited).copied().collect(),
            flock: self.marks[LockKind::Flock as usize].mode.map(i32::from),
            is_closed: false,
        }
    }

    fn of_note(note: &kinds::LockOwner) -> OwnerLocks {
        let mut marks = [(); 2].map(|()| Mark::inherited(note.handles.iter().copied().max().map(Fh)));
        marks[LockKind::Flock as usize].mode = note.flock.and_then(|mode| pb::LockMode::try_from(mode).ok());
        let (fhs, inherited) = (note.handles.iter().copied().map(Fh).collect(), note.waits.iter().copied().collect());
        // A release may be among the requests that come again.
        OwnerLocks { marks, fhs, inherited, closed: Some(Instant::now()), ..OwnerLocks::default() }
    }
}

impl Dropping {
    /// The close returns before the locks are gone, so no request will make the next process drop them.
    pub fn note_closed(&self) {
        let closed = kinds::LockOwner { waits: self.waits.clone(), is_closed: true, ..kinds::LockOwner::default() };
        self.locks.notes.edit(|edit| self.owners.iter().for_each(|owner| edit.put((self.ino, *owner), &closed)));
    }
}

impl Locks {
    pub(super) fn note_owner(&self, ino: u64, owner: u64, file: &FileLocks) {
        self.notes.edit(|edit| edit.set((ino, owner), file.owners.get(&owner).map(OwnerLocks::to_note).as_ref()));
    }

    pub(super) fn note_delegation(&self, ino: u64, delegated: Option<&Delegated>) {
        let to_note = |Delegated { since, locks, .. }: &Delegated| kinds::Delegation {
            delegation: pb::Delegation { since: *since, locks: locks.to_wire() },
        };
        self.notes.edit(|edit| edit.set((ino, 0), delegated.map(to_note).as_ref()));
    }

    /// The locks of a file have ended with the session.
    pub(super) fn note_gone(&self, ino: u64, file: &FileLocks) {
        self.notes.edit(|edit| {
            edit.remove::<kinds::Delegation>((ino, 0));
            file.owners.keys().for_each(|owner| edit.remove::<kinds::LockOwner>((ino, *owner)));
        });
    }

    /// Returns the files with a delegation. Return those before anything else: the last process may have done so too.
    pub fn resume(&self, found: &Found, session: u64) -> Vec<u64> {
        for ((ino, owner), note) in found.all::<kinds::LockOwner>() {
            self.inodes.locks(ino).owners.insert(owner, OwnerLocks::of_note(&note));
        }
        let delegations = found.all().filter_map(|((ino, _), kinds::Delegation { delegation })| {
            let (since, locks) = (delegation.since, DelegatedLocks::from_wire(session, &delegation.locks)?);
            self.inodes.locks(ino).authority =
                Authority::Mount(Delegated { session, since, locks, used: Instant::now() });
            Some(ino)
        });
        delegations.collect()
    }
}
