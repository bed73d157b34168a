//! Files: the table of inodes that have a handle or unsaved data, and what is known of each. It starts no IO.
//!
//! Invariant: all handles of a file share one `Inode`. It leaves the table only without handles and unsaved data.

mod late;
mod lost;
mod mappable;
mod shown;

use crate::file_state::{Limit, Moment};
use crate::inode::{Inode, Ledger};
use crate::loss::Losses;
use crate::open_file::OpenFile;
use crate::read_plan::SliceMap;
use crate::session_id::SessionId;
use holdfast_common::{HasIno, Ino};
use holdfast_meta::Meta;
use holdfast_notes::Notes;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

pub struct Files {
    meta: Meta,
    block_bytes: u32,
    inodes: Mutex<HashMap<Ino, Arc<Inode>>>,
    ledger: Arc<Ledger>,
    /// Held while the leader is told whether any file is mappable.
    telling: Mutex<()>,
    pub(crate) known_deaths: late::KnownDeaths,
}

impl Files {
    pub(crate) fn new(meta: Meta, block_bytes: u32) -> Self {
        let notes = meta.notes();
        let losses = Losses::new(notes.clone());
        let ledger = Arc::new(Ledger { notes, losses, dirty_files: Mutex::default(), bases_bytes: 0.into() });
        Files {
            meta,
            block_bytes,
            inodes: Mutex::default(),
            ledger,
            telling: Mutex::default(),
            known_deaths: Default::default(),
        }
    }

    pub fn losses(&self) -> &Losses {
        &self.ledger.losses
    }

    pub(crate) fn meta(&self) -> &Meta {
        &self.meta
    }

    pub(crate) fn notes(&self) -> &Notes {
        &self.ledger.notes
    }

    pub(crate) fn moment(&self) -> Moment {
        let instant = Instant::now();
        let time = self.meta.time_at(instant);
        Moment { instant, time, session: SessionId::of(&self.meta), level: self.meta.level() }
    }

    /// Makes a handle. `prefetched` gives the slices of a data version, if they are known already.
    pub(crate) fn open(&self, attr: &pb::Attr, prefetched: impl FnOnce(u64) -> Option<SliceMap>) -> OpenFile {
        let mut inodes = self.inodes.lock();
        let new = || Arc::new(Inode::new(attr.ino(), self.block_bytes, self.ledger.clone()));
        let inode = inodes.entry(attr.ino()).or_insert_with(new).clone();
        {
            let mut state = inode.state.lock();
            state.opened(attr, Instant::now());
            if let Some(list) = prefetched(state.version()) {
                state.prefetched(list);
            }
        }
        OpenFile::new(inode, Ino::new(self.meta.directory_of(attr)))
    }

    /// Takes a handle back. What it has not saved is late. Returns whether it was the last one.
    pub(crate) fn close(&self, file: &OpenFile) -> bool {
        file.inode.change(|state| {
            state.closed();
            if file.wrote.load(Relaxed) {
                state.abandoned(self.moment());
            }
            !state.is_open()
        })
    }

    /// The file may have been opened again, and also released. What a later handle has written, its own release saves.
    pub(crate) fn forget_if_closed(&self, inode: &Inode) {
        let mut inodes = self.inodes.lock();
        if inode.change(|state| state.release_if_idle()) {
            inodes.remove(&inode.ino);
            inode.progress.notify_waiters();
        }
    }

    pub(crate) fn get(&self, ino: Ino) -> Option<Arc<Inode>> {
        self.inodes.lock().get(&ino).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Inode>> {
        self.inodes.lock().values().cloned().collect()
    }

    pub(crate) fn dirty(&self) -> Vec<Arc<Inode>> {
        let inos = self.ledger.dirty_files.lock().clone();
        inos.into_iter().filter_map(|ino| self.get(ino)).collect()
    }

    /// Whether the inode has a handle.
    pub(crate) fn is_open(&self, ino: Ino) -> bool {
        self.inodes.lock().contains_key(&ino)
    }

    /// Attributes arrived. If they are newer, what is known of an older data version is dropped.
    pub fn observe(&self, attr: &pb::Attr) {
        if let Some(inode) = self.get(attr.ino()) {
            inode.observe(attr);
        }
    }

    /// Size with uncommitted writes. None if there are none.
    pub fn dirty_size(&self, ino: Ino) -> Option<u64> {
        let inode = self.get(ino)?;
        let state = inode.state.lock();
        (!state.dirty().is_empty()).then(|| state.size_now())
    }

    /// Data versions of an open inode, of which the newest is known, and its size with uncommitted writes. Between
    /// those versions, nobody but this mount has changed the data.
    pub fn known(&self, ino: Ino) -> Option<(RangeInclusive<u64>, u64)> {
        let inode = self.get(ino)?;
        let state = inode.state.lock();
        Some((state.own_versions(), state.size_now()))
    }

    /// The versions of `known`, at a moment when no commit of this mount looks like another client's. If newer
    /// attributes have overtaken the answer to a commit, it waits for that answer.
    pub async fn settled_versions(&self, ino: Ino) -> Option<RangeInclusive<u64>> {
        let inode = self.get(ino)?;
        if let Some(versions) = inode.state.lock().settled_versions() {
            return Some(versions);
        }
        let _no_commit = inode.commits.lock().await;
        inode.state.lock().settled_versions()
    }

    /// Newest known data version of an open inode.
    pub fn version(&self, ino: Ino) -> Option<u64> {
        Some(self.get(ino)?.state.lock().version())
    }

    /// Uncommitted growth of open files, bytes.
    pub fn growth_under(&self, limit: Limit) -> u64 {
        self.all().iter().map(|inode| inode.state.lock().growth_under(limit)).fold(0, u64::saturating_add)
    }

    /// This mount has truncated the file, or changed it by fallocate or by a copy. The kernel clears the `zeroed` bytes
    /// of its pages.
    pub fn changed_by_request(&self, ino: Ino, zeroed: Range<u64>) {
        self.get(ino).inspect(|inode| inode.change(|state| state.changed_by_request(zeroed, self.moment())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::MemoryMeta;

    #[test]
    fn handles_share_an_inode_until_the_last_one_is_closed() {
        let meta = Arc::new(MemoryMeta::new());
        let files = Files::new(meta.clone().into(), 1 << 20);
        let attr = meta.create(Ino::new(3));
        let [first, second] = [(); 2].map(|()| files.open(&attr, |_| None));
        assert!(Arc::ptr_eq(&first.inode, &second.inode));
        assert!(!files.close(&first));
        files.forget_if_closed(&first.inode);
        assert!(files.is_open(Ino::new(3)));
        assert!(files.close(&second));
        files.forget_if_closed(&second.inode);
        assert!(!files.is_open(Ino::new(3)));
        let _again = files.open(&attr, |_| None);
        files.forget_if_closed(&second.inode);
        assert!(files.is_open(Ino::new(3)), "an old inode does not remove its successor");
    }
}
