//! Pure: the events of the kernel's pages, for a file that can be mapped for writing (`page_bases.rs`).
//!
//! Invariant: no page of such a file reaches the kernel without a record of what it had.

use super::FileState;
use crate::page_bases::{Base, DropEpoch, IF_UNMOVED, NO_VERSION, PageBases};
use crate::ranges::Ranges;
use crate::read_plan::{SliceMap, Source, Span};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::Range;

impl FileState {
    /// A program can map the file for writing from now on.
    pub fn became_mappable(&mut self) {
        self.bases.get_or_insert_default();
    }

    pub fn bases(&self) -> Option<&PageBases> {
        self.bases.as_ref()
    }

    /// The kernel gets the bytes of these spans. Those of dirty data get their bases when they are committed.
    pub fn pages_filled(&mut self, spans: &[Span]) {
        let Some(bases) = &mut self.bases else { return };
        let Some((first, last)) = spans.first().zip(spans.last()) else { return };
        let whole = first.range.start..last.range.end;
        let placed: Ranges = self.dirty.placed_within(whole.clone()).map(|(_, range)| range).collect();
        let dirty: Ranges = self.dirty.within(whole).collect();
        for span in spans {
            for range in placed.gaps(span.range.clone()) {
                for appended in dirty.within(range.clone()) {
                    bases.filled(span.part(appended).detached(), NO_VERSION);
                }
                for clean in dirty.gaps(range) {
                    bases.filled(span.part(clean), self.committed.own_since);
                }
            }
        }
    }

    /// The kernel has copied the bytes of an append into its pages, at the offset where it believes the file to end.
    pub fn pages_appended(&mut self, offset: u64, bytes: &[u8]) {
        let version = if offset == self.size_now() { IF_UNMOVED } else { NO_VERSION };
        if let Some(bases) = &mut self.bases {
            let source = Source::Memory(Bytes::copy_from_slice(bytes));
            bases.filled(Span { range: offset..offset + bytes.len() as u64, source }, version);
        }
    }

    /// The file has these committed spans. So have all pages there that lack no commit.
    pub fn pages_listed(&mut self, spans: &[Span]) {
        if let Some(bases) = &mut self.bases {
            spans.iter().for_each(|span| bases.listed(span, self.committed.own_since));
        }
    }

    /// The pages that the kernel had before the file became mappable have bases now, or are being dropped.
    pub fn old_pages_adopted(&mut self) {
        self.bases.iter_mut().for_each(PageBases::set_complete);
    }

    /// The kernel is told to drop all pages. Returns the argument for `pages_dropped`.
    pub fn page_drop_begins(&mut self) -> DropEpoch {
        self.bases.as_mut().map(PageBases::begin_drop).unwrap_or_default()
    }

    pub fn pages_dropped(&mut self, epoch: DropEpoch) {
        self.bases.iter_mut().for_each(|bases| bases.dropped(epoch));
    }

    /// The bases take too much memory. Returns whether the caller must have the pages dropped, which is true once.
    pub fn request_page_drop(&mut self) -> bool {
        self.bases.as_mut().is_some_and(PageBases::request_drop)
    }

    /// The bases of the uncommitted write-backs in a range.
    pub fn write_back_bases(&self, range: Range<u64>) -> Vec<Base> {
        let all = self.bases.iter().flat_map(|bases| bases.written_back(range.clone()));
        all.filter(|base| base.source.is_some()).collect()
    }

    /// Whether a write-back in this range came from a page that may lack a commit of another client.
    pub fn has_stale_write_backs(&self, range: Range<u64>) -> bool {
        self.write_back_bases(range).iter().any(|base| base.is_stale(self.committed.own_since))
    }

    /// The cluster wants to delete these slices. Returns those that a merge may still read. Lists that show a deleted
    /// slice are forgotten, so no further page gets it as its base.
    pub fn slices_deleted(&mut self, deleted: &BTreeSet<u64>) -> BTreeSet<u64> {
        let Some(bases) = &self.bases else { return BTreeSet::new() };
        let committing = self.commit.iter().flat_map(|commit| commit.slice_ids.iter().copied());
        let listed = self.committed.lists.all().flat_map(|list| list.slice_ids());
        let needed = bases.slice_ids().chain(committing).chain(listed).filter(|id| deleted.contains(id)).collect();
        // The answer to an own commit brings the lists up to date by itself.
        if self.commit.is_none() {
            self.committed.lists.forget_if(|list: &SliceMap| list.slice_ids().any(|id| deleted.contains(&id)));
        }
        needed
    }
}
