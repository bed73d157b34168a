//! Pure: the committed slices of one file that this mount knows, as lists for ranges of it. All are of one
//! data version.

use super::layout::{overlap, range_of};
use super::read_plan::SliceMap;
use holdfast_proto::pb;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Lists kept for one inode. Beyond that, all are dropped and fetched again.
const LISTS_MAX: usize = 1024;
/// The same for slices of own commits that were added to the lists, in bytes of memory.
const ADDED_BYTES_MAX: usize = 1 << 20;

/// Memory of a slice in a list.
pub fn bytes_of(slice: &pb::Piece) -> usize {
    let origin = slice.origin.as_ref().map_or(0, |origin| size_of::<pb::Origin>() + origin.text_bytes());
    size_of::<pb::Piece>() + 4 * slice.block_crc32c.len() + slice.data.len() + origin
}

#[derive(Debug, Default)]
pub struct SliceLists {
    /// By the offset at which each begins.
    known: BTreeMap<u64, Arc<SliceMap>>,
    /// Memory of slices that were added to `known` since they were fetched.
    added_bytes: usize,
}

impl SliceLists {
    /// The list that knows the byte at this offset.
    pub fn at(&self, offset: u64) -> Option<&Arc<SliceMap>> {
        let (_, map) = self.known.range(..=offset).next_back()?;
        (map.range().end > offset).then_some(map)
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<SliceMap>> {
        self.known.values()
    }

    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.known.values().map(|map| map.bytes()).sum::<usize>() + self.added_bytes
    }

    pub fn insert(&mut self, map: SliceMap) {
        if self.known.len() >= LISTS_MAX {
            self.forget();
        }
        self.known.insert(map.range().start, Arc::new(map));
    }

    /// Adds the slices of an own commit. `grown`: the old and the new size of the file.
    pub fn add(&mut self, slices: &[pb::Piece], grown: Range<u64>) {
        if !grown.is_empty() {
            self.know_end(grown);
        }
        for map in self.known.values_mut() {
            let known = map.range().clone();
            for slice in slices.iter().filter(|slice| overlap(&range_of(slice), &known).is_some()) {
                Arc::make_mut(map).add(slice);
            }
        }
        self.added_bytes += slices.iter().map(bytes_of).sum::<usize>();
        if self.added_bytes > ADDED_BYTES_MAX {
            self.forget();
        }
    }

    /// Behind the old end of the file there is only what this mount has committed.
    fn know_end(&mut self, grown: Range<u64>) {
        match self.known.values_mut().next_back().filter(|map| map.range().end >= grown.start) {
            Some(last) => Arc::make_mut(last).extend(grown.end),
            None => drop(self.known.insert(grown.start, Arc::new(SliceMap::of_hole(grown)))),
        }
    }

    /// The next read asks for the slices again.
    pub fn forget(&mut self) {
        self.forget_outside(&(0..0));
    }

    pub fn forget_outside(&mut self, kept: &Range<u64>) {
        self.forget_if(|map| overlap(map.range(), kept).is_none());
        self.added_bytes = 0;
    }

    pub fn forget_if(&mut self, is_due: impl Fn(&SliceMap) -> bool) {
        self.known.retain(|_, map| !is_due(map));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slice(len: u32) -> pb::Piece {
        pb::Piece { len, data: vec![1; len as usize].into(), slice_id: 1, ..Default::default() }
    }

    #[test]
    fn what_own_commits_add_is_bounded() {
        let mut lists = SliceLists::default();
        lists.know_end(0..1 << 16);
        let mut was_cleared = false;
        for _ in 1..100 {
            lists.add(&[slice(1 << 16)], 0..0);
            assert!(lists.added_bytes <= ADDED_BYTES_MAX);
            was_cleared |= lists.is_empty();
        }
        assert!(was_cleared);
    }
}
