//! Pure: the bytes that the kernel's pages of a file had before programs stored into them, their *bases*. The kernel
//! writes whole pages of a mapping back, so only the base tells which bytes a program has changed.
//!
//! Invariant: a page without an entry here has the committed bytes that this mount knows, or bytes of write(2).

use super::layout::overlap;
use super::ranges::Ranges;
use super::read_plan::{Source, Span};
use super::slice_lists::SliceLists;
use std::collections::BTreeMap;
use std::ops::Range;

const WHOLE: Range<u64> = 0..u64::MAX;

/// The bytes of pages that lack a commit of another client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Base {
    pub range: Range<u64>,
    /// None: the mount did not have the slices of this range.
    pub source: Option<Source>,
    /// The data version that has made the pages stale.
    version: u64,
}

impl Base {
    fn part(&self, range: Range<u64>) -> Base {
        let skip = range.start - self.range.start;
        let source = self.source.as_ref().map(|source| source.part(skip, range.end - range.start));
        Base { range, source, version: self.version }
    }
}

#[derive(Debug, Default)]
pub struct PageBases {
    /// By the start of their ranges, which do not overlap.
    stale: BTreeMap<u64, Base>,
    /// Uncommitted data that came from a mapping.
    written_back: Ranges,
    /// The parts of it that lie over uncommitted data of write(2). That replaces other clients' bytes anyway. They need
    /// no base, and may have none, because the kernel does not read a page that is written whole.
    over_writes: Ranges,
    /// The slices of the commit that is under way. They are about to become bases.
    pub committing: Vec<u64>,
    /// A program has stored into a mapping of the file.
    pub is_mapped: bool,
    /// Running truncations, fallocates and copies of this mount. The kernel changes its pages to match those.
    pub own_changes: u32,
}

impl PageBases {
    /// The entries in a range, cut to it.
    fn within(&self, range: Range<u64>) -> impl Iterator<Item = Base> {
        let first = self.stale.range(..=range.start).next_back().map_or(range.start, |(start, _)| *start);
        let near = self.stale.range(first..range.end.max(first));
        near.filter_map(move |(_, base)| overlap(&base.range, &range).map(|both| base.part(both)))
    }

    /// The parts of a range without an entry.
    fn current_parts(&self, range: Range<u64>) -> Vec<Range<u64>> {
        let mut parts = Vec::new();
        let mut start = range.start;
        for base in self.within(range.clone()) {
            parts.push(start..base.range.start);
            start = base.range.end;
        }
        parts.push(start..range.end);
        parts.retain(|part| !part.is_empty());
        parts
    }

    /// Another client has committed this data version. `lists` and `size` say what the kernel's pages still have.
    pub fn keep(&mut self, lists: &SliceLists, size: u64, block_bytes: u32, version: u64) {
        for map in lists.of_pages().rev() {
            let mut spans = Vec::new();
            for part in self.current_parts(map.range().start.min(size)..map.range().end.min(size)) {
                map.pieces(part, block_bytes, &mut spans);
            }
            spans.into_iter().for_each(|span| self.insert(span.range, Some(span.source), version));
        }
        for (range, source) in [(0..size, None), (size..u64::MAX, Some(Source::Hole))] {
            self.current_parts(range).into_iter().for_each(|part| self.insert(part, source.clone(), version));
        }
    }

    fn insert(&mut self, range: Range<u64>, source: Option<Source>, version: u64) {
        self.remove(&range);
        self.stale.insert(range.start, Base { range, source, version });
    }

    pub fn remove(&mut self, range: &Range<u64>) {
        if range.is_empty() {
            return;
        }
        let near = self.stale.range(..range.end).rev().take_while(|(_, base)| base.range.end > range.start);
        let near: Vec<Base> = near.map(|(_, base)| base.clone()).collect();
        for base in near {
            self.stale.remove(&base.range.start);
            let rests = [base.range.start..range.start, range.end..base.range.end];
            for rest in rests.into_iter().filter(|rest| !rest.is_empty()) {
                self.stale.insert(rest.start, base.part(rest));
            }
        }
    }

    /// The kernel reads a range into its pages. Uncommitted data of a mapping comes back as it was written.
    pub fn filled(&mut self, range: Range<u64>) {
        if !self.stale.is_empty() {
            self.written_back.gaps(range).iter().for_each(|part| self.remove(part));
        }
    }

    /// A write(2) replaces these bytes, whatever they were.
    pub fn wrote(&mut self, range: &Range<u64>) {
        self.written_back.remove(range);
        self.remove(range);
    }

    /// `dirty`: the parts of the range that had uncommitted data before.
    pub fn wrote_back(&mut self, range: Range<u64>, dirty: impl Iterator<Item = Range<u64>>) {
        self.is_mapped = true;
        for written in dirty.flat_map(|part| self.written_back.gaps(part)) {
            self.over_writes.insert(written);
        }
        self.written_back.insert(range);
    }

    /// Data of this range is committed. It is the base of the write-backs that are left there.
    pub fn saved(&mut self, range: &Range<u64>) {
        self.over_writes.remove(range);
    }

    /// This mount has committed these spans. Stale pages have them too.
    pub fn committed(&mut self, spans: &[Span], version: u64) {
        for span in spans {
            let stale: Vec<Base> = self.within(span.range.clone()).collect();
            for Base { range, .. } in stale {
                let source = span.source.part(range.start - span.range.start, range.end - range.start);
                self.insert(range, Some(source), version);
            }
        }
    }

    /// Forgets the write-backs that are no longer dirty.
    pub fn retain_written_back(&mut self, is_dirty: impl Fn(&Range<u64>) -> bool) {
        for ranges in [&mut self.written_back, &mut self.over_writes] {
            let clean: Vec<_> = ranges.within(WHOLE).filter(|range| !is_dirty(range)).collect();
            clean.iter().for_each(|range| ranges.remove(range));
        }
    }

    /// The kernel has dropped all pages. It began when this data version was known.
    pub fn dropped(&mut self, version: u64) {
        let uncommitted = self.conflicts(WHOLE);
        self.stale.retain(|_, base| base.version > version);
        for base in uncommitted {
            self.insert(base.range, base.source, base.version);
        }
    }

    /// The commit of this data version was this mount's own, so it has made no page stale.
    pub fn unmark(&mut self, version: u64) {
        self.stale.retain(|_, base| base.version != version);
    }

    /// The slices whose objects a merge may read, beside those in the lists of the file.
    pub fn slice_ids(&self) -> impl Iterator<Item = u64> {
        let of_stale_pages = self.stale.values().filter_map(|base| match base.source {
            Some(Source::Block(block, _) | Source::Part(block, _)) => Some(block.id.slice_id),
            Some(Source::Hole | Source::Memory(_)) | None => None,
        });
        of_stale_pages.chain(self.committing.iter().copied())
    }

    pub fn has_stale_pages(&self) -> bool {
        !self.stale.is_empty()
    }

    pub fn has_conflicts(&self) -> bool {
        !self.conflicts(WHOLE).is_empty()
    }

    pub fn is_written_back(&self, range: Range<u64>) -> bool {
        self.written_back.within(range).next().is_some()
    }

    /// The bases of the uncommitted write-backs in a range that came from stale pages.
    pub fn conflicts(&self, range: Range<u64>) -> Vec<Base> {
        let stored = self.written_back.within(range).flat_map(|part| self.over_writes.gaps(part));
        let mut bases: Vec<Base> = stored.flat_map(|part| self.within(part)).collect();
        bases.sort_unstable_by_key(|base| base.range.start);
        bases
    }
}

/// Gives each byte that a program has left as it was the value that other clients have committed.
pub fn merge(ours: &mut [u8], base: &[u8], theirs: &[u8]) {
    for ((ours, base), theirs) in ours.iter_mut().zip(base).zip(theirs) {
        if ours == base {
            *ours = *theirs;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::iter::{empty, once};

    fn memory(bytes: &'static [u8]) -> Source {
        Source::Memory(bytes.into())
    }

    fn conflicts(bases: &PageBases) -> Vec<(Range<u64>, Option<Source>)> {
        bases.conflicts(WHOLE).into_iter().map(|base| (base.range, base.source)).collect()
    }

    fn stale_file() -> PageBases {
        let mut bases = PageBases::default();
        bases.insert(0..8, Some(memory(b"abcdefgh")), 5);
        bases
    }

    #[test]
    fn only_write_backs_of_stale_pages_are_conflicts() {
        let mut bases = stale_file();
        bases.filled(0..2);
        bases.wrote_back(0..12, empty());
        bases.wrote(&(4..6));
        assert_eq!(conflicts(&bases), [(2..4, Some(memory(b"cd"))), (6..8, Some(memory(b"gh")))]);
        assert_eq!(bases.current_parts(WHOLE), [0..2, 4..6, 8..u64::MAX]);
    }

    #[test]
    fn a_write_back_over_an_uncommitted_write_needs_no_base_until_that_is_committed() {
        let mut bases = PageBases::default();
        bases.wrote_back(0..4, once(0..4));
        bases.wrote_back(4..8, empty());
        bases.wrote_back(4..8, once(4..8));
        bases.insert(0..8, None, 5);
        assert_eq!(conflicts(&bases), [(4..8, None)]);

        bases.saved(&(0..4));
        bases.committed(&[Span { range: 0..4, source: memory(b"abcd") }], 6);
        assert_eq!(conflicts(&bases), [(0..4, Some(memory(b"abcd"))), (4..8, None)]);
    }

    #[test]
    fn an_uncommitted_write_back_keeps_its_base_when_its_page_is_read_again() {
        let mut bases = stale_file();
        bases.wrote_back(2..4, empty());
        bases.dropped(5);
        bases.filled(0..8);
        assert_eq!(conflicts(&bases), [(2..4, Some(memory(b"cd")))]);
    }

    #[test]
    fn a_commit_becomes_the_base_of_stale_pages_until_a_later_drop() {
        let mut bases = stale_file();
        bases.committed(&[Span { range: 6..10, source: memory(b"WXYZ") }], 6);
        bases.dropped(5);
        bases.wrote_back(0..12, empty());
        assert_eq!(conflicts(&bases), [(6..8, Some(memory(b"WX")))]);
    }
}
