//! The work that goes on without a caller, and who waits for it. `Interrupts` bounds the table.
//!
//! Invariant: a request waits only for work that was abandoned before the request arrived, so no waits form a cycle.

use super::{Footprint, Kind};
use holdfast_notes::{Notes, kinds};
use holdfast_proto::bugs::{Bug, planted};
use parking_lot::RwLock;
use std::sync::Arc;
use tokio::sync::watch;

#[derive(Debug)]
pub(crate) struct Table {
    works: RwLock<Vec<Work>>,
    notes: Notes,
}

#[derive(Debug)]
struct Work {
    /// The kernel's number of its request.
    id: u64,
    footprint: Footprint,
    /// It has sent a change of names, of which the kernel's cache does not know.
    has_names_in_doubt: bool,
    /// Closed at the end of the work. True: it may have changed names.
    end: watch::Receiver<bool>,
}

/// Work in the table. The drop lets later requests go on.
pub(super) struct Running {
    table: Arc<Table>,
    id: u64,
    has_names_in_doubt: bool,
    end: watch::Sender<bool>,
}

/// The abandoned work that one request waits for.
#[derive(Debug)]
pub(crate) struct Earlier(Vec<watch::Receiver<bool>>);

impl Running {
    pub fn end(self, may_have_happened: bool) {
        self.end.send_replace(may_have_happened && self.has_names_in_doubt);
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

    /// Returns whether the work may have changed names.
    pub async fn ended(&self) -> bool {
        let mut have_names_changed = false;
        for mut end in self.0.iter().cloned() {
            while end.changed().await.is_ok() {}
            have_names_changed |= *end.borrow();
        }
        have_names_changed
    }
}

impl Table {
    pub fn new(notes: Notes) -> Table {
        Table { works: RwLock::default(), notes }
    }

    /// Call it before the reply. `has_sent`: a mutation of the request may have reached the cluster.
    pub(super) fn add(self: &Arc<Self>, id: u64, footprint: Footprint, has_sent: bool) -> Running {
        self.notes.put((id, 0), &footprint.to_note());
        let has_names_in_doubt = has_sent && matches!(footprint.kind, Kind::ChangesNames);
        let (end, receiver) = watch::channel(false);
        self.works.write().push(Work { id, footprint, has_names_in_doubt, end: receiver });
        Running { table: self.clone(), id, has_names_in_doubt, end }
    }

    /// Whether this thread has given up a change.
    pub(super) fn has_change_of(&self, thread: u32) -> bool {
        let is_its_change = |Work { footprint, .. }: &Work| footprint.thread == thread && footprint.is_change();
        thread != 0 && self.works.read().iter().any(is_its_change)
    }

    /// Whether an abandoned close is about to end the locks of this owner.
    pub fn is_closing(&self, ino: u64, owner: u64) -> bool {
        let is_its_close = |Work { footprint, .. }: &Work| {
            footprint.ino == ino && matches!(footprint.kind, Kind::Closes(closing) if closing.owner == owner)
        };
        self.works.read().iter().any(is_its_close)
    }

    /// The work that a new request waits for. A lock may guard any file, so its end follows all changes.
    pub(super) fn before(&self, new: &Footprint, ends_lock: impl FnOnce() -> bool) -> Earlier {
        if self.works.read().is_empty() {
            return Earlier(Vec::new());
        }
        let ends_lock = ends_lock() && !planted(Bug::EarlyRelease);
        self.select(|work| {
            new.conflicts_with(&work.footprint)
                || (ends_lock && work.footprint.is_change())
                || (new.follows_path() && work.has_names_in_doubt)
        })
    }

    /// The same for a request for a lock. The kernel may give the number of a dead owner to a new one, so the dead
    /// one's locks of the file end first. `converts`: the request gives up a lock.
    pub fn before_lock(&self, ino: u64, converts: bool) -> Earlier {
        let converts = converts && !planted(Bug::EarlyRelease);
        self.select(|Work { footprint, .. }| {
            let ends_owner = footprint.ino == ino && matches!(footprint.kind, Kind::Closes(_) | Kind::Unlocks(_));
            ends_owner || (converts && footprint.is_change())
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

    fn on(ino: u64, kind: Kind, fh: u64) -> Footprint {
        Footprint { ino, ..Footprint::through(kind, Fh(fh)) }
    }

    #[test]
    fn a_request_waits_only_for_abandoned_work_that_the_kernel_would_have_put_first() {
        let table = Arc::new(Table::new(Notes::default()));
        let waits = |new: Footprint| table.before(&new, || false).ended().now_or_never().is_none();
        let truncation = table.add(1, on(5, Kind::ChangesInode, 1), true);
        let _unlink = table.add(2, Footprint::changing(7, &"name".into()), false);
        assert!(waits(on(5, Kind::ChangesInode, 2)) && waits(on(5, Kind::Releases, 1)));
        assert!(waits(on(7, Kind::Observes, 2)) && waits(Footprint::changing(7, &"name".into())));
        let others = [on(6, Kind::ChangesInode, 2), on(6, Kind::Opens, 2), on(5, Kind::Releases, 2)];
        assert!(!others.into_iter().any(waits) && !waits(on(5, Kind::Unordered, 1)));
        let write = table.before(&on(5, Kind::ChangesInode, 2), || false);
        truncation.end(true);
        assert_eq!(write.ended().now_or_never(), Some(false));
    }

    #[test]
    fn the_end_of_a_lock_waits_for_all_changes_and_for_no_read() {
        let table = Arc::new(Table::new(Notes::default()));
        let _read = table.add(1, on(5, Kind::Unordered, 1), false);
        let sync = table.add(2, on(6, Kind::Syncs, 2), false);
        let release = table.before(&on(9, Kind::Releases, 3), || true);
        assert!(table.before_lock(9, false).is_empty() && !table.before_lock(9, true).is_empty());
        assert_eq!(release.ended().now_or_never(), None);
        sync.end(true);
        assert_eq!(release.ended().now_or_never(), Some(false));
    }

    #[test]
    fn an_open_of_any_file_learns_whether_a_removal_in_doubt_has_happened() {
        let table = Arc::new(Table::new(Notes::default()));
        for has_happened in [false, true] {
            let unlink = table.add(1, Footprint::changing(7, &"name".into()), true);
            let open = table.before(&on(5, Kind::Opens, 2), || false);
            assert_eq!(open.ended().now_or_never(), None);
            unlink.end(has_happened);
            assert_eq!(open.ended().now_or_never(), Some(has_happened));
        }
    }
}
