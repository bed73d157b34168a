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
use holdfast_proto::limits::DELEGATED_LOCKS_MAX;
use holdfast_proto::pb;
use holdfast_proto::range_lock::{Mode, Range};
use std::collections::BTreeMap;
use tokio::time::Instant;

/// Each change writes all of them anew. An owner with more may hold anything, as far as the next process knows.
const RANGES_MAX: usize = 64;
/// After so many changes, all locks of a wide delegation are noted anew.
const CHANGES_MAX: u64 = 256;

impl OwnerLocks {
    fn to_note(&self) -> kinds::HeldLocks {
        let has_ranges = self.ranges_count() <= RANGES_MAX;
        let ranges = if has_ranges { self.ranges(|_| true).collect() } else { Vec::new() };
        kinds::HeldLocks {
            handles: self.fhs.iter().map(|fh| fh.0).collect(),
            waits: self.abandoned.iter().chain(&self.requests).chain(&self.inherited).copied().collect(),
            flock: self.marks[LockKind::Flock as usize].mode.map(i32::from),
            is_closed: false,
            holder: Some(self.holder),
            has_ranges,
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
        let delegation = delegated.map(|it| pb::Delegation { since: it.since, locks: it.locks.to_wire() });
        let is_wide = delegation.as_ref().is_some_and(|delegation| delegation.locks.len() > DELEGATED_LOCKS_MAX);
        let mut wide_notes = self.wide_notes.lock();
        let earlier_changes = if is_wide { wide_notes.insert(ino, 0) } else { wide_notes.remove(&ino) };
        let key = (ino.get(), 0);
        self.notes.edit(|edit| {
            for number in earlier_changes.into_iter().flat_map(|count| 0..=count) {
                edit.remove::<kinds::WideDelegation>((ino.get(), number));
            }
            match delegation {
                Some(delegation) if is_wide => {
                    edit.remove::<kinds::Delegation>(key);
                    edit.put(key, &kinds::WideDelegation { delegation });
                }
                Some(delegation) => edit.put(key, &kinds::Delegation { delegation }),
                None => edit.remove::<kinds::Delegation>(key),
            }
        });
    }

    /// Call it after the change. Of a wide delegation, mostly only the change is written.
    pub(super) fn note_change(&self, ino: Ino, delegated: &Delegated, change: pb::DelegatedLock) {
        if let Some(count) = self.wide_notes.lock().get_mut(&ino).filter(|count| **count < CHANGES_MAX) {
            *count += 1;
            let delegation = pb::Delegation { since: delegated.since, locks: vec![change] };
            return self.notes.put((ino.get(), *count), &kinds::WideDelegation { delegation });
        }
        self.note_delegation(ino, Some(delegated));
    }

    /// Returns the files with a delegation. Return those before anything else: the last process may have done so too.
    pub fn resume(&self, found: &Found, session: SessionId) -> Vec<Ino> {
        for ((ino, owner), note) in found.all::<kinds::HeldLocks>() {
            let ino = Ino::new(ino);
            self.inodes.locks(ino).owners.insert(LockOwner::new(owner), OwnerLocks::of_note(&note, session));
        }
        let mut delegations = BTreeMap::new();
        for ((ino, _), kinds::Delegation { delegation }) in found.all() {
            let locks = DelegatedLocks::from_wire(session.get(), &delegation.locks);
            delegations.extend(locks.map(|locks| (Ino::new(ino), Delegated::new(session, delegation.since, locks))));
        }
        for ((ino, number), kinds::WideDelegation { delegation }) in found.all() {
            let ino = Ino::new(ino);
            self.wide_notes.lock().insert(ino, number);
            if number == 0 {
                let locks = DelegatedLocks::from_wide_wire(session.get(), &delegation.locks);
                delegations.extend(locks.map(|locks| (ino, Delegated::new(session, delegation.since, locks))));
            } else if let Some(delegated) = delegations.get_mut(&ino) {
                delegation.locks.iter().for_each(|change| delegated.locks.change(session.get(), change));
            }
        }
        let inos = delegations.keys().copied().collect();
        for (ino, delegated) in delegations {
            self.inodes.locks(ino).authority = Authority::Mount(delegated);
        }
        inos
    }
}
