//! The work that goes on without a caller, and who waits for it.
//!
//! Invariant: a request waits only for work that was abandoned before the request arrived, so no waits form a cycle.

use super::{Footprint, Kind};
use crate::LockOwner;
use holdfast_common::Ino;
use holdfast_common::lru::Lru;
use holdfast_notes::{Notes, kinds};
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// With so many requests that go on without their callers, further callers wait.
const WORKS_MAX: usize = 4096;
/// So many closes of each file have room beyond that. A job may have any number of open files, and each has its own
/// state in the mount anyway.
const CLOSES_MAX: usize = 16;
const REPEATED_WITHIN: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Table {
    works: RwLock<Vec<Work>>,
    failed_reads: Mutex<Lru<Ino, Instant, WORKS_MAX>>,
    notes: Notes,
}

#[derive(Debug)]
struct Work {
    /// The kernel's number of its request.
    id: u64,
    footprint: Footprint,
    /// Closed at the end of the work.
    end: watch::Receiver<()>,
}

/// Work in the table. The drop lets later requests go on.
pub(crate) struct Running {
    table: Arc<Table>,
    id: u64,
    _end: watch::Sender<()>,
}

/// The abandoned work that one request waits for.
#[derive(Debug)]
pub(crate) struct Earlier(Vec<watch::Receiver<()>>);

impl Running {
    pub fn end(self) {
        self.table.notes.remove::<kinds::Abandoned>((self.id, 0));
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.table.works.write().retain(|work| work.id != self.id);
    }
}

impl Earlier {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub async fn ended(&self) {
        for mut end in self.0.iter().cloned() {
            while end.changed().await.is_ok() {}
        }
    }
}

impl Table {
    pub fn new(notes: Notes) -> Table {
        Table { works: RwLock::default(), failed_reads: Mutex::default(), notes }
    }

    /// Call it before the reply.
    pub(crate) fn add(self: &Arc<Self>, id: u64, footprint: Footprint) -> Running {
        self.notes.put((id, 0), &footprint.to_note());
        let (_end, end) = watch::channel(());
        self.works.write().push(Work { id, footprint, end });
        Running { table: self.clone(), id, _end }
    }

    pub(crate) fn has_room_for(&self, new: &Footprint) -> bool {
        let works = self.works.read();
        let is_close = |footprint: &Footprint| matches!(footprint.kind, Kind::Closes(_));
        let closes = || works.iter().filter(|work| work.footprint.ino == new.ino && is_close(&work.footprint));
        works.len() < WORKS_MAX || (is_close(new) && closes().count() < CLOSES_MAX)
    }

    /// A read of this file has failed for the option `soft`.
    pub(crate) fn note_failed_read(&self, ino: Ino) {
        self.failed_reads.lock().insert(ino, Instant::now());
    }

    /// Whether a read that arrives now may be the kernel's second attempt after a failed read-ahead.
    pub(crate) fn may_repeat_read(&self, ino: Ino) -> bool {
        self.failed_reads.lock().peek(&ino).is_some_and(|failed| failed.elapsed() < REPEATED_WITHIN)
    }

    /// Whether an abandoned close is about to end the locks of this owner.
    pub fn is_closing(&self, ino: Ino, owner: LockOwner) -> bool {
        let is_its_close = |Work { footprint, .. }: &Work| {
            footprint.ino == ino && matches!(footprint.kind, Kind::Closes(closing) if closing.owner == owner.get())
        };
        self.works.read().iter().any(is_its_close)
    }

    /// The work that a new request waits for.
    pub(crate) fn before(&self, new: &Footprint) -> Earlier {
        self.select(|work| new.conflicts_with(&work.footprint))
    }

    /// The same for a request for a lock. The kernel may give the number of a dead owner to a new one, so the dead
    /// one's locks of the file end first.
    pub fn before_lock(&self, ino: Ino) -> Earlier {
        self.select(|Work { footprint, .. }| {
            footprint.ino == ino && matches!(footprint.kind, Kind::Closes(_) | Kind::Unlocks(_))
        })
    }

    fn select(&self, is_earlier: impl Fn(&Work) -> bool) -> Earlier {
        Earlier(self.works.read().iter().filter(|work| is_earlier(work)).map(|work| work.end.clone()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fh;
    use futures::FutureExt;

    fn on(ino: Ino, kind: Kind, fh: u64) -> Footprint {
        Footprint { ino, ..Footprint::through(kind, Fh(fh)) }
    }

    #[test]
    fn a_request_waits_only_for_abandoned_work_that_the_kernel_would_have_put_first() {
        let table = Arc::new(Table::new(Notes::default()));
        let waits = |new: Footprint| table.before(&new).ended().now_or_never().is_none();
        let write = table.add(1, on(Ino::new(5), Kind::ChangesInode, 1));
        assert!(waits(on(Ino::new(5), Kind::ChangesInode, 2)) && waits(on(Ino::new(5), Kind::Releases, 1)));
        let others = [
            on(Ino::new(6), Kind::ChangesInode, 2),
            on(Ino::new(6), Kind::Opens, 2),
            on(Ino::new(5), Kind::Releases, 2),
        ];
        assert!(!others.into_iter().any(waits) && !waits(on(Ino::new(5), Kind::Unordered, 1)));
        let truncation = table.before(&on(Ino::new(5), Kind::ChangesInode, 2));
        write.end();
        assert_eq!(truncation.ended().now_or_never(), Some(()));
    }
}
