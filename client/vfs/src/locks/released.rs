//! What earlier versions offered and the client no longer uses: requests without a range, locks that are forgotten,
//! and the old names of the steps in `release`.

use super::{Dropping, LockKind, Locks, Took};
use crate::Fh;
use crate::inodes::file_locks::{Claim, Close};
use holdfast_notes::request;
use holdfast_proto::range_lock::{Mode, Range};
use std::collections::BTreeSet;
use std::sync::Arc;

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
            file.releases.running -= u32::from(gone.is_some());
        });
    }

    /// Call it before an unlock is sent. Returns the newest request of an owner that may hold a lock of this kind.
    pub fn begin_unlock(&self, ino: u64, owner: u64, kind: LockKind) -> Option<u64> {
        self.begin_range_release(ino, owner, kind)
    }

    /// A process closes one of its descriptors of the file, which ends all its range locks. None if it has no locks.
    pub fn close_of(self: &Arc<Self>, ino: u64, owner: u64) -> Option<Dropping> {
        self.begin_release(ino, Close::Descriptor { owner }).dropping
    }

    /// The last descriptor of an open file is gone, and with it all that was locked with it.
    pub fn release_of(self: &Arc<Self>, ino: u64, fh: Fh) -> Option<Dropping> {
        self.begin_release(ino, Close::Last(fh)).dropping
    }

    /// Waits until no close releases locks of the file. Returns how many ever did.
    pub async fn drops_ended(&self, ino: u64) -> u64 {
        self.wait_for_releases(ino).await
    }

    /// Waits until the closes that have returned before this call have ended their locks.
    pub async fn closes_have_ended(&self, ino: u64) {
        self.wait_for_last_closes(ino).await;
    }

    /// The owner has unlocked the whole file. That counts unless there was a request after `newest`.
    pub fn unlocked(&self, ino: u64, owner: u64, kind: LockKind, newest: u64) {
        self.change(ino, owner, |file| file.end_range_release(owner, kind, Range::ALL, newest));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inodes::Inodes;
    use crate::locks::WaitState;
    use holdfast_proto::pb;
    use std::time::Duration;

    #[tokio::test]
    async fn the_released_functions_still_take_and_end_locks() {
        const FILE: u64 = 5;
        let locks = Arc::new(Locks::new(Arc::new(Inodes::new(Duration::ZERO))));
        for owner in 1..=5 {
            let took = if owner == 5 { Took::Perhaps } else { Took::Yes(pb::LockMode::Exclusive) };
            locks.begin(FILE, owner, LockKind::Range, Fh(owner));
            locks.end(FILE, owner, LockKind::Range, Fh(owner), took);
        }
        let newest = locks.begin_unlock(FILE, 1, LockKind::Range).expect("held");
        locks.unlocked(FILE, 1, LockKind::Range, newest);
        assert_eq!(locks.begin_unlock(FILE, 1, LockKind::Range), None);

        assert_eq!(locks.close_of(FILE, 2).expect("held").owners, [2]);
        let dropping = locks.release_of(FILE, Fh(3)).expect("held");
        assert_eq!(dropping.owners, [3]);
        assert!(futures::poll!(Box::pin(locks.closes_have_ended(FILE))).is_pending());
        drop(dropping);
        assert_eq!(locks.drops_ended(FILE).await, 3);

        let wait = locks.wait();
        assert_eq!(locks.session_is_lost(), BTreeSet::from([Fh(4)]));
        assert_eq!(*wait.state.borrow(), WaitState::Lost);
        assert!(locks.close_of(FILE, 4).is_none());
    }
}
