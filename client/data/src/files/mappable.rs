//! The bases of the pages of all mappable files (`page_bases.rs`): the deleted slices that they still need, and their
//! memory.
//!
//! Invariant: while any file is mappable, the leader knows that it must ask before a deletion.

use super::Files;
use crate::inode::Inode;
use crate::page_bases::DropEpoch;
use holdfast_common::Ino;
use holdfast_meta::Notice;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

/// Beyond this, the kernel must drop the pages of a file. It suffices for 500 000 scattered pages.
const BASES_BYTES_MAX: usize = 48 << 20;

impl Files {
    pub(crate) fn allow_mappings(&self, inode: &Inode) {
        let _turn = self.telling.lock();
        inode.state.lock().became_mappable();
        self.meta.notify(Notice::HasPageBases(true));
    }

    /// Call it now and then. At each close, it would cost a message for each file.
    pub(crate) fn tell_page_bases(&self) {
        let _turn = self.telling.lock();
        let has_any = self.all().iter().any(|inode| inode.state.lock().bases().is_some());
        self.meta.notify(Notice::HasPageBases(has_any));
    }

    /// The files whose pages need some of these deleted slices, each with those that it needs.
    pub fn needed_slices(&self, deleted: &BTreeSet<u64>) -> Vec<(Ino, BTreeSet<u64>)> {
        let mut needed = Vec::new();
        for inode in self.all() {
            let slices = inode.state.lock().slices_deleted(deleted);
            if !slices.is_empty() {
                self.meta.forget_slices(inode.ino.get());
                needed.push((inode.ino, slices));
            }
        }
        needed
    }

    /// The file whose pages the kernel must drop, because the bases of all files take too much memory.
    pub fn pages_to_drop(&self) -> Option<Ino> {
        if self.ledger.bases_bytes.load(Relaxed) <= BASES_BYTES_MAX {
            return None;
        }
        let bases_bytes = |inode: &Inode| inode.state.lock().bases().map(|bases| bases.memory_bytes());
        let largest = self.all().into_iter().max_by_key(|inode| bases_bytes(inode))?;
        largest.state.lock().request_page_drop().then_some(largest.ino)
    }

    /// The kernel is told to drop all pages of a file. Returns the argument for `Flusher::pages_dropped`.
    pub fn page_drop_begins(&self, ino: Ino) -> DropEpoch {
        self.get(ino).map(|inode| inode.state.lock().page_drop_begins()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use crate::Tuning;
    use crate::model_test::{fixture, small};
    use crate::testing::FileCalls;
    use holdfast_common::Ino;
    use std::collections::BTreeSet;

    const INO: Ino = Ino::new(3);

    #[tokio::test]
    async fn a_slice_is_needed_until_the_pages_that_it_has_filled_are_dropped() {
        let f = fixture(small(), Tuning::default()).await;
        let file = f.data.open(&f.meta.create(INO));
        f.data.write(&file, 0, "old".into()).await.expect("write");
        f.data.flush(&file).await.expect("flush");
        let deleted: BTreeSet<u64> = file.inode.state.lock().lists().all().flat_map(|list| list.slice_ids()).collect();
        let files = &f.data.files;
        assert_eq!(files.needed_slices(&deleted), [], "nobody can map the file");

        files.allow_mappings(&file.inode);
        f.data.reader.fill(&file, 0..4096).await.expect("fills");
        files.observe(&f.meta.truncate(INO, 0).expect("is there"));
        assert_eq!(files.needed_slices(&deleted), [(INO, deleted.clone())]);
        assert!(!f.data.fetcher.renew_bases(INO, &deleted).await, "the page is stale");
        f.data.flusher.pages_dropped(INO, files.page_drop_begins(INO));
        assert_eq!(files.needed_slices(&deleted), []);
    }
}
