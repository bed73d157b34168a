//! Locks in the notes. The cluster has the locks, and they stay with the session. The next process of the mount must
//! know whose close ends which of them, and which ones this process has granted by itself.
//!
//! Invariant: an owner is noted before its request is sent, and stays noted until the cluster has dropped its locks.

use super::{Dropping, LockTable};
use crate::inodes::file_locks::{Authority, Delegated, FileLocks, LockKind, Mark, OwnerLocks};
use crate::{Fh, LockOwner};
use holdfast_common::Ino;
use holdfast_data::{HasSession, SessionId};
use holdfast_notes::{Found, kinds};
use holdfast_proto::delegated_locks::DelegatedLocks;
use holdfast_proto::pb;
use holdfast_proto::range_lock::{Mode, Range};
use tokio::time::Instant;

/// Each change writes all of them anew. An owner with more may hold anything, as far as the next process knows.
const RANGES_MAX: usize = 64;

impl OwnerLocks {
    fn to_note(&self) -> kinds::HeldLocks {
        let ranges: Vec<_> = self.ranges(|_| true).take(RANGES_MAX + 1).collect();
        kinds::HeldLocks {
            handles: self.fhs.iter().map(|fh| fh.0).collect(),
            waits: self.abandoned.iter().chain(&self.requests).chain(&self.inherited).copied().collect(),
            flock: self.marks[LockKind::Flock as usize].mode.map(i32::from),
            is_closed: false,
            holder: Some(self.holder),
            has_ranges: ranges.len() <= RANGES_MAX,
            ranges,
            has_leftovers: self.needs_repair(),
            abandoned: self.abandoned.iter().copied().collect(),
        }
    }

    fn of_note(note: &kinds::HeldLocks, session: SessionId) -> OwnerLocks {
        let mut flock = Mark::default();
        let mut ranges = Mark::default();
        flock.mode = note.flock.and_then(|mode| pb::LockMode::try_from(mode).ok());
        let newest = Fh(note.handles.iter().copied().max().unwrap_or(0));
        match flock.mode.and_then(Mode::from_wire) {
            _ if note.has_ranges => {
                for lock in &note.ranges {
                    let mark = if lock.kind() == pb::LockKind::Flock { &mut flock } else { &mut ranges };
                    let range = lock.range.as_ref().and_then(Range::from_wire).unwrap_or(Range::ALL);
                    mark.inherit(Fh(lock.owner), range, Mode::from_wire(lock.mode()).unwrap_or(Mode::Exclusive));
                }
            }
            mode => {
                flock.inherit(newest, Range::ALL, mode.unwrap_or(Mode::Exclusive));
                ranges.inherit(newest, Range::ALL, Mode::Exclusive);
                // It has most likely locks of one kind, and an unlock of those must end a fence.
                flock.holds = mode.is_some();
                ranges.holds = mode.is_none();
            }
        }
        let mut marks = [flock, ranges];
        let holder = note.holder.unwrap_or(kinds::Holder { session: session.get(), ..Default::default() });
        // Without a session, it has never heard of a grant.
        marks.iter_mut().for_each(|mark| mark.holds &= holder.session() != SessionId::NONE);
        let fhs = note.handles.iter().copied().map(Fh).collect();
        let (abandoned, inherited) = note.waits.iter().partition(|wait| note.abandoned.contains(wait));
        // A release may be among the requests that come again.
        let closed = Some(Instant::now());
        let mut locks = OwnerLocks { marks, holder, fhs, abandoned, inherited, closed, ..OwnerLocks::default() };
        if note.has_leftovers {
            locks.doubt_all();
        }
        locks
    }
}

impl Dropping {
    /// The close returns before the locks are gone, so no request will make the next process drop them.
    pub(crate) fn note_closed(&self) {
        let closed = kinds::HeldLocks { waits: self.waits.clone(), is_closed: true, ..kinds::HeldLocks::default() };
        let keys = self.owners.iter().map(|owner| (self.ino.get(), owner.get()));
        self.locks.notes.edit(|edit| keys.for_each(|key| edit.put(key, &closed)));
    }
}

impl LockTable {
    pub(super) fn note_owner(&self, ino: Ino, owner: LockOwner, file: &FileLocks) {
        let key = (ino.get(), owner.get());
        self.notes.edit(|edit| edit.set(key, file.owners.get(&owner).map(OwnerLocks::to_note).as_ref()));
    }

    pub(super) fn note_delegation(&self, ino: Ino, delegated: Option<&Delegated>) {
        let to_note = |Delegated { since, locks, .. }: &Delegated| kinds::Delegation {
            delegation: pb::Delegation { since: *since, locks: locks.to_wire() },
        };
        self.notes.edit(|edit| edit.set((ino.get(), 0), delegated.map(to_note).as_ref()));
    }

    /// Returns the files with a delegation. Return those before anything else: the last process may have done so too.
    pub fn resume(&self, found: &Found, session: SessionId) -> Vec<Ino> {
        for ((ino, owner), note) in found.all::<kinds::HeldLocks>() {
            let ino = Ino::new(ino);
            self.inodes.locks(ino).owners.insert(LockOwner::new(owner), OwnerLocks::of_note(&note, session));
        }
        let delegations = found.all().filter_map(|((ino, _), kinds::Delegation { delegation })| {
            let (ino, since) = (Ino::new(ino), delegation.since);
            let locks = DelegatedLocks::from_wire(session.get(), &delegation.locks)?;
            self.inodes.locks(ino).authority =
                Authority::Mount(Delegated { session, since, locks, used: Instant::now() });
            Some(ino)
        });
        delegations.collect()
    }
}
