//! Where the dirty data lies in its file.

use super::{Dirty, DirtySlice};
use crate::layout::overlap;
use std::ops::Range;

impl DirtySlice {
    fn part_in(&self, range: &Range<u64>) -> Option<Range<u64>> {
        overlap(&(self.start()..self.start() + u64::from(self.len)), range)
    }
}

impl Dirty {
    /// End of the furthest dirty byte in the file.
    pub fn end(&self) -> Option<u64> {
        self.slices.iter().map(|slice| slice.start() + u64::from(slice.len)).max()
    }

    pub fn overlaps(&self, range: &Range<u64>) -> bool {
        self.slices.iter().any(|slice| slice.start() < range.end && range.start < slice.start() + u64::from(slice.len))
    }

    /// The part of each slice that lies in a range.
    pub fn within(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        self.slices.iter().filter_map(move |slice| slice.part_in(&range))
    }

    /// The same without appended slices, oldest first, and each with the number of its slice.
    pub fn placed_within(&self, range: Range<u64>) -> impl Iterator<Item = (u64, Range<u64>)> {
        let placed = self.slices.iter().filter(|slice| !slice.appended);
        placed.filter_map(move |slice| Some((slice.seq, slice.part_in(&range)?)))
    }

    /// Where the first appended data is, and the end of what was written before it.
    pub fn appended_at(&self) -> Option<(u64, u64)> {
        let mut before = 0;
        for slice in &self.slices {
            if slice.appended {
                return Some((slice.start(), before));
            }
            before = before.max(slice.start() + u64::from(slice.len));
        }
        None
    }
}
