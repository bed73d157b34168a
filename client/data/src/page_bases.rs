//! Pure: the bytes that the kernel's pages of a file had before programs stored into them, their *bases*. The kernel
//! writes whole pages of a mapping back, so only the base tells which bytes a program has changed.
//!
//! Invariant: each byte of a page has a base here, or is a byte of dirty data that was written at its offset. Appended
//! data tells nothing about a page: it may have bypassed the page, and its commit may move it.
//!
//! A fill records where its bytes came from, and a commit does so for the bytes that this mount has written. A record
//! ends only when the kernel has dropped its page. The notes have a copy, so the next process of the mount goes on.

use super::layout::overlap;
use super::ranges::Ranges;
use super::read_plan::{Source, Span};
use holdfast_blocks::cache::BlockId;
use holdfast_blocks::read::Block;
use holdfast_common::Ino;
use holdfast_notes::{Edit, Found, kinds};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const WHOLE: Range<u64> = 0..u64::MAX;
/// In place of a data version: the file may never have had these bytes there.
pub const NO_VERSION: u64 = u64::MAX;
/// The same for the bytes of an append through the pages. The file gets them there, unless its commit moves them.
pub const IF_UNMOVED: u64 = u64::MAX - 1;

/// Counts the drops of all pages that have begun. A drop removes the bases of earlier epochs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DropEpoch(u64);

/// What the pages had in a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Base {
    pub range: Range<u64>,
    /// None: bytes of an uncommitted write(2), which replace those of other clients anyway.
    pub source: Option<Source>,
    /// The file has had these bytes since this data version. They may be stale once another client has changed it.
    /// Without a source: the number of the dirty slice that has them.
    pub version: u64,
    epoch: DropEpoch,
}

impl Base {
    /// Whether the file may have other bytes. `own_since`: only this mount has changed it since that data version.
    pub fn is_stale(&self, own_since: u64) -> bool {
        self.version < own_since || self.version >= IF_UNMOVED
    }

    fn part(&self, range: Range<u64>) -> Base {
        let skip = range.start - self.range.start;
        let source = self.source.as_ref().map(|source| source.part(skip, range.end - range.start));
        Base { range, source, ..*self }
    }

    fn slice_id(&self) -> Option<u64> {
        match self.source {
            Some(Source::Block(block, _) | Source::Part(block, _)) => Some(block.id.slice_id),
            Some(Source::Hole | Source::Memory(_)) | None => None,
        }
    }

    /// Whether one base can stand for both.
    fn goes_on_as(&self, next: &Base) -> bool {
        let len = self.range.end - self.range.start;
        let has_same_source = match (&self.source, &next.source) {
            (Some(Source::Memory(_)), _) => false,
            (Some(source), Some(next)) => source.part(len, 0) == *next,
            (source, next) => source == next,
        };
        self.range.end == next.range.start
            && self.version == next.version
            && self.epoch == next.epoch
            && has_same_source
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Base>() + if let Some(Source::Memory(bytes)) = &self.source { bytes.len() } else { 0 }
    }

    fn to_note(&self) -> kinds::PageBase {
        let mut note = kinds::PageBase { end: self.range.end, version: self.version, ..Default::default() };
        match &self.source {
            None => note.is_own = true,
            Some(Source::Hole) => {}
            Some(Source::Memory(bytes)) => note.bytes = bytes.clone(),
            &Some(
                Source::Block(Block { id, len, crc32c }, offset) | Source::Part(Block { id, len, crc32c }, offset),
            ) => {
                note.block = Some(kinds::BaseBlock { slice_id: id.slice_id, index: id.index, len, crc32c, offset });
            }
        }
        note
    }

    /// None: the note contradicts itself.
    fn of_note(start: u64, note: kinds::PageBase) -> Option<Base> {
        let len = note.end.checked_sub(start)?;
        let source = match note.block {
            Some(kinds::BaseBlock { slice_id, index, len, crc32c, offset }) => {
                Source::Part(Block { id: BlockId { slice_id, index }, len, crc32c }, offset)
            }
            None if note.bytes.is_empty() => Source::Hole,
            None => Source::Memory((note.bytes.len() as u64 == len).then_some(note.bytes)?),
        };
        let source = (!note.is_own).then_some(source);
        Some(Base { range: start..note.end, source, version: note.version, epoch: DropEpoch::default() })
    }
}

/// Bases that do not overlap.
#[derive(Debug, Default)]
struct BaseMap {
    by_start: BTreeMap<u64, Base>,
    memory_bytes: usize,
    /// The starts whose notes are out of date.
    unnoted: BTreeSet<u64>,
}

impl BaseMap {
    /// The bases in a range, cut to it.
    fn within(&self, range: Range<u64>) -> impl Iterator<Item = Base> {
        let first = self.by_start.range(..=range.start).next_back().map_or(range.start, |(start, _)| *start);
        let near = self.by_start.range(first..range.end.max(first));
        near.filter_map(move |(_, base)| overlap(&base.range, &range).map(|both| base.part(both)))
    }

    fn gaps(&self, range: Range<u64>) -> Vec<Range<u64>> {
        self.within(range.clone()).map(|base| base.range).collect::<Ranges>().gaps(range)
    }

    fn take(&mut self, start: u64) -> Option<Base> {
        let base = self.by_start.remove(&start)?;
        self.memory_bytes -= base.memory_bytes();
        self.unnoted.insert(start);
        Some(base)
    }

    fn put(&mut self, base: Base) {
        self.memory_bytes += base.memory_bytes();
        self.unnoted.insert(base.range.start);
        self.by_start.insert(base.range.start, base);
    }

    fn remove(&mut self, range: &Range<u64>) {
        if range.is_empty() {
            return;
        }
        let near = self.by_start.range(..range.end).rev().take_while(|(_, base)| base.range.end > range.start);
        let starts: Vec<u64> = near.map(|(start, _)| *start).collect();
        for start in starts {
            let Some(base) = self.take(start) else { continue };
            let rests = [base.range.start..range.start, range.end..base.range.end];
            rests.into_iter().filter(|rest| !rest.is_empty()).for_each(|rest| self.put(base.part(rest)));
        }
    }

    fn replace(&mut self, mut base: Base) {
        if base.range.is_empty() {
            return;
        }
        self.remove(&base.range);
        let before = self.by_start.range(..base.range.start).next_back();
        if let Some(start) = before.filter(|(_, before)| before.goes_on_as(&base)).map(|(start, _)| *start)
            && let Some(before) = self.take(start)
        {
            base = Base { range: start..base.range.end, ..before };
        }
        self.put(base);
    }

    fn retain(&mut self, is_kept: impl Fn(&Base) -> bool) {
        let gone: Vec<u64> =
            self.by_start.values().filter(|base| !is_kept(base)).map(|base| base.range.start).collect();
        gone.into_iter().for_each(|start| drop(self.take(start)));
    }

    fn take_changes(&mut self, is_written_back: bool) -> impl Iterator<Item = Change> {
        let change = move |start| Change { start, is_written_back, note: None };
        let starts = std::mem::take(&mut self.unnoted).into_iter();
        starts.map(move |start| Change { note: self.by_start.get(&start).map(Base::to_note), ..change(start) })
    }
}

/// What the notes must say of the base at an offset.
pub struct Change {
    start: u64,
    is_written_back: bool,
    /// None: no base begins there any more.
    note: Option<kinds::PageBase>,
}

impl Change {
    pub fn note(self, ino: Ino, edit: &mut Edit) {
        let key = (ino.get(), self.start);
        if self.is_written_back {
            edit.set(key, self.note.map(|base| kinds::WrittenBack { base }).as_ref());
        } else {
            edit.set(key, self.note.as_ref());
        }
    }
}

#[derive(Debug, Default)]
pub struct PageBases {
    /// What the kernel's pages have, unless a program has stored into them since.
    pages: BaseMap,
    /// The uncommitted data that came from a mapping, with what its pages had before.
    written_back: BaseMap,
    epoch: DropEpoch,
    /// The pages from before the file became mappable are recorded too.
    is_complete: bool,
    is_drop_requested: bool,
}

impl PageBases {
    /// Those that an earlier process has noted. None: it has noted none.
    pub fn inherited(ino: Ino, found: &Found) -> Option<PageBases> {
        let mut bases = PageBases { is_complete: true, ..PageBases::default() };
        for ((_, start), note) in found.all_of::<kinds::PageBase>(ino.get()) {
            Base::of_note(start, note).into_iter().for_each(|base| bases.pages.put(base));
        }
        for ((_, start), note) in found.all_of::<kinds::WrittenBack>(ino.get()) {
            Base::of_note(start, note.base).into_iter().for_each(|base| bases.written_back.put(base));
        }
        bases.pages.unnoted.clear();
        bases.written_back.unnoted.clear();
        (bases.memory_bytes() > 0).then_some(bases)
    }

    pub fn take_changes(&mut self) -> Vec<Change> {
        self.pages.take_changes(false).chain(self.written_back.take_changes(true)).collect()
    }

    pub fn clear(&mut self) {
        self.pages.retain(|_| false);
        self.written_back.retain(|_| false);
    }

    pub fn memory_bytes(&self) -> usize {
        self.pages.memory_bytes + self.written_back.memory_bytes
    }

    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub fn set_complete(&mut self) {
        self.is_complete = true;
    }

    fn base_of(&self, span: Span, version: u64) -> Base {
        Base { range: span.range, source: Some(span.source), version, epoch: self.epoch }
    }

    /// The kernel gets a span that the file has had since this data version.
    pub fn filled(&mut self, span: Span, version: u64) {
        self.pages.replace(self.base_of(span, version));
    }

    /// The file has had a span since this data version. Pages with an older base keep it, and all others get this one.
    pub fn listed(&mut self, span: &Span, version: u64) {
        let stale = self.pages.within(span.range.clone()).filter(|base| base.is_stale(version));
        let stale: Ranges = stale.map(|base| base.range).collect();
        stale.gaps(span.range.clone()).into_iter().for_each(|range| self.filled(span.part(range), version));
    }

    /// The kernel clears these bytes of its pages.
    pub fn zeroed(&mut self, range: Range<u64>) {
        self.filled(Span { range, source: Source::Hole }, 0);
    }

    /// A write(2) replaces these bytes, whatever they were.
    pub fn wrote(&mut self, range: &Range<u64>) {
        self.written_back.remove(range);
    }

    /// An append has taken this range. The pages there keep their bytes.
    pub fn appended(&mut self, range: Range<u64>) {
        let bases: Vec<_> = self.pages.within(range).filter(|base| base.version < IF_UNMOVED).collect();
        bases.into_iter().for_each(|base| self.pages.replace(Base { version: NO_VERSION, ..base }));
    }

    /// A commit has put appended data into this range, and has not moved it.
    pub fn append_stayed(&mut self, range: &Range<u64>, version: u64) {
        for map in [&mut self.pages, &mut self.written_back] {
            let bases: Vec<_> = map.within(range.clone()).filter(|base| base.version == IF_UNMOVED).collect();
            bases.into_iter().for_each(|base| map.replace(Base { version, ..base }));
        }
    }

    /// The kernel writes pages back. `dirty`: as `Dirty::placed_within`. Bytes that were written back before keep the
    /// base that they had then.
    pub fn wrote_back(&mut self, range: Range<u64>, dirty: &[(u64, Range<u64>)]) {
        let epoch = self.epoch;
        let own = |seq, range| Base { range, source: None, version: seq, epoch };
        for new in self.written_back.gaps(range) {
            self.written_back.replace(own(0, new.clone()));
            self.pages.within(new.clone()).for_each(|base| self.written_back.replace(base));
            for (seq, written) in dirty {
                overlap(written, &new).into_iter().for_each(|both| self.written_back.replace(own(*seq, both)));
            }
        }
    }

    /// This mount has committed the slices up to `through`, which have these spans, oldest first. Its pages have them.
    /// Later write-backs build on them, unless a write(2) lies in between.
    pub fn committed(&mut self, through: u64, spans: Vec<Span>, version: u64) {
        let builds_on_them = |base: &Base| base.source.is_some() || base.version <= through;
        for span in spans {
            let later: Vec<_> = self.written_back.within(span.range.clone()).filter(builds_on_them).collect();
            for Base { range, .. } in later {
                self.written_back.replace(self.base_of(span.part(range), version));
            }
            self.filled(span, version);
        }
    }

    /// Forgets the write-backs that are no longer dirty. `dirty_parts` returns the dirty parts of a range.
    pub fn retain_written_back<I: Iterator<Item = Range<u64>>>(&mut self, dirty_parts: impl FnOnce(Range<u64>) -> I) {
        if !self.written_back.by_start.is_empty() {
            let dirty: Ranges = dirty_parts(WHOLE).collect();
            dirty.gaps(WHOLE).iter().for_each(|clean| self.written_back.remove(clean));
        }
    }

    /// The uncommitted write-backs in a range.
    pub fn written_back(&self, range: Range<u64>) -> impl Iterator<Item = Base> {
        self.written_back.within(range)
    }

    /// True for the first call since the last drop has ended.
    pub fn request_drop(&mut self) -> bool {
        !std::mem::replace(&mut self.is_drop_requested, true)
    }

    pub fn begin_drop(&mut self) -> DropEpoch {
        self.epoch.0 += 1;
        self.epoch
    }

    /// The kernel has dropped all pages that it had when this epoch began.
    pub fn dropped(&mut self, epoch: DropEpoch) {
        self.pages.retain(|base| base.epoch >= epoch);
        self.is_drop_requested = false;
    }

    /// The slices whose objects a merge may read.
    pub fn slice_ids(&self) -> impl Iterator<Item = u64> {
        self.pages.by_start.values().chain(self.written_back.by_start.values()).filter_map(Base::slice_id)
    }

    /// The ranges of the pages whose bases are in these slices.
    pub fn pages_from(&self, slice_ids: &BTreeSet<u64>) -> Vec<Range<u64>> {
        let is_from = |base: &&Base| base.slice_id().is_some_and(|id| slice_ids.contains(&id));
        let ranges: Ranges = self.pages.by_start.values().filter(is_from).map(|base| base.range.clone()).collect();
        ranges.within(WHOLE).collect()
    }
}

/// Whether the commit of a page keeps the file's value of a byte. `is_late`: if both sides have changed the byte, the
/// other client's change is the later one.
pub fn keeps_theirs(ours: u8, base: u8, theirs: u8, is_late: bool) -> bool {
    ours == base || (is_late && theirs != base)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(start: u64, bytes: &'static [u8]) -> Span {
        Span { range: start..start + bytes.len() as u64, source: Source::Memory(bytes.into()) }
    }

    /// The bases of all write-backs, with `?` for bytes that need none.
    fn shown(bases: &PageBases) -> Vec<(u64, String)> {
        let text = |base: &Base| match &base.source {
            Some(Source::Memory(bytes)) => String::from_utf8_lossy(bytes).into_owned(),
            _ => "?".repeat((base.range.end - base.range.start) as usize),
        };
        bases.written_back(WHOLE).map(|base| (base.range.start, text(&base))).collect()
    }

    fn filled() -> PageBases {
        let mut bases = PageBases::default();
        bases.filled(span(0, b"abcdefgh"), 5);
        bases
    }

    #[test]
    fn a_write_back_over_an_uncommitted_write_needs_no_base_until_that_is_committed() {
        let mut bases = filled();
        bases.wrote_back(0..8, &[(2, 0..4)]);
        bases.wrote_back(4..8, &[(3, 4..8)]);
        bases.committed(1, vec![span(0, b"1234")], 5);
        assert_eq!(shown(&bases), [(0, "????".into()), (4, "efgh".into())]);

        bases.committed(2, vec![span(0, b"WXYZ")], 5);
        bases.wrote(&(2..6));
        assert_eq!(shown(&bases), [(0, "WX".into()), (6, "gh".into())]);
    }

    #[test]
    fn a_drop_keeps_the_bases_of_later_fills_and_of_uncommitted_write_backs() {
        let mut bases = filled();
        let epoch = bases.begin_drop();
        bases.wrote_back(0..2, &[]);
        bases.filled(span(6, b"GH"), 6);
        bases.dropped(epoch);
        bases.wrote_back(4..8, &[]);
        assert_eq!(shown(&bases), [(0, "ab".into()), (4, "??".into()), (6, "GH".into())]);
    }

    #[test]
    fn a_newer_list_replaces_only_the_bases_of_pages_that_lack_no_commit() {
        let mut bases = filled();
        bases.filled(span(4, b"efgh"), 6);
        bases.listed(&span(0, b"ABCDEFGHIJ"), 6);
        bases.wrote_back(0..10, &[]);
        assert_eq!(shown(&bases), [(0, "abcd".into()), (4, "EFGHIJ".into())]);
    }

    #[test]
    fn the_fills_of_one_block_share_one_base() {
        let block = Block { id: BlockId { slice_id: 7, index: 0 }, len: 100, crc32c: None };
        let mut bases = PageBases::default();
        for start in 0..100 {
            bases.filled(Span { range: start..start + 1, source: Source::Block(block, start as u32) }, 1);
        }
        assert_eq!(bases.memory_bytes(), size_of::<Base>());
        assert_eq!(bases.pages_from(&[7].into()), Vec::from_iter(Some(0..100)));
    }
}
