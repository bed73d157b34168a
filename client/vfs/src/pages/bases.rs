//! Keeps the kernel's pages of mappable files in step with the record of what they had
//! (client/data/src/page_bases.rs).
//!
//! Invariant: a page whose base cannot be recorded or kept is written back and dropped.

use super::{PageCache, Pages, page_bytes};
use holdfast_daemon::process::task;
use holdfast_data::OpenFile;
use holdfast_proto::pb;
use std::collections::BTreeSet;
use std::sync::Arc;

impl PageCache {
    /// A program can map the file for writing now. Pages from earlier opens get bases, or the next refresh drops them.
    pub(crate) async fn keep_or_drop_old_pages(&self, file: &OpenFile) {
        if file.has_page_bases() {
            return;
        }
        if let Some(cached) = self.with(file.ino, |pages, known, _| pages.current_pages(known)).flatten() {
            let start = cached.start - cached.start % page_bytes();
            let end = cached.end.next_multiple_of(page_bytes());
            if !Box::pin(self.data.adopt_pages(file, start..end)).await {
                self.update(file.ino, Pages::invalidate);
            }
        }
        file.old_pages_adopted();
    }

    /// Drops the pages of one file if the bases of all take too much memory.
    pub(super) fn bound_bases(self: &Arc<Self>) {
        if let Some(ino) = self.data.pages_to_drop() {
            self.invalidate(ino);
        }
    }

    /// Returns those of these deleted slices that no page needs, and begins to free the others.
    pub(crate) fn release_slices(self: &Arc<Self>, deleted: pb::SliceIds) -> pb::SliceIds {
        let mut unneeded: BTreeSet<u64> = deleted.ids.into_iter().collect();
        for (ino, needed) in self.data.needed_slices(&unneeded) {
            unneeded.retain(|id| !needed.contains(id));
            let cache = self.clone();
            task::spawn(async move {
                if !cache.data.renew_bases(ino, &needed).await {
                    cache.invalidate(ino);
                }
            });
        }
        pb::SliceIds { ids: unneeded.into_iter().collect() }
    }
}
