//! What version 0.4 offered and the client no longer uses: requests without a range, and locks that are forgotten.

use super::{LockKind, Locks, Took};
use crate::Fh;
use crate::inodes::file_locks::Claim;
use holdfast_notes::request;
use holdfast_proto::range_lock::{Mode, Range};
use std::collections::BTreeSet;

fn whole(kind: LockKind, fh: Fh) -> Claim {
    Claim { kind, fh, range: Range::ALL, mode: Mode::Exclusive }
}

impl Locks {
    /// The session has ended, and with it all locks and waits. Returns the descriptors that held locks.
    pub fn session_is_lost(&self) -> BTreeSet<Fh> {
        self.expire(0);
        let mut lost = BTreeSet::new();
        self.inodes.each_locks(|(ino, file)| {
            for (owner, locks) in std::mem::take(&mut file.owners) {
                self.note_owner(ino, owner, file);
                lost.extend(locks.fhs.iter().filter(|_| locks.holds()));
            }
        });
        lost
    }

    /// Call it before a request for a lock is sent, and `end` after the answer.
    pub fn begin(&self, ino: u64, owner: u64, kind: LockKind, fh: Fh) {
        self.begin_claim(ino, owner, whole(kind, fh));
    }

    pub fn end(&self, ino: u64, owner: u64, kind: LockKind, fh: Fh, took: Took) {
        self.change(ino, owner, |file| {
            // The caller releases nothing, so leftovers go with their owner.
            let gone = file.end(owner, whole(kind, fh), took, request::id());
            file.drops -= u32::from(gone.is_some());
        });
    }

    /// The owner has unlocked the whole file. That counts unless there was a request after `newest`.
    pub fn unlocked(&self, ino: u64, owner: u64, kind: LockKind, newest: u64) {
        self.change(ino, owner, |file| file.unlocked(owner, (kind, Range::ALL), newest));
    }
}
