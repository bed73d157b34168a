//! Slices that will never be committed.

use super::{Dirty, DirtyBlock, DirtySlice};
use holdfast_blocks::keys::BlockName;
use std::collections::VecDeque;
use std::ops::Range;

impl Dirty {
    pub fn has_failed(&self) -> bool {
        self.slices.iter().flat_map(|slice| &slice.blocks).any(|block| matches!(block, DirtyBlock::Failed { .. }))
    }

    /// The slices in a range of the file. None: the others could not be committed after the range is removed.
    pub fn within(&self, range: &Range<u64>) -> Option<Vec<u64>> {
        let end = |slice: &DirtySlice| slice.start() + u64::from(slice.len);
        let (inside, others): (Vec<_>, Vec<_>) =
            self.slices.iter().partition(|slice| range.start <= slice.start() && end(slice) <= range.end);
        // Appended data would follow the new end.
        let may_stay = |slice: &&DirtySlice| {
            (end(slice) <= range.start || range.end <= slice.start())
                && (!slice.appended || (inside.is_empty() && range.end <= slice.start()))
                && !inside.iter().any(|gone| gone.shares_with(slice))
        };
        let is_sure = self.slices.iter().all(|slice| slice.doubt.is_none());
        (is_sure && others.iter().all(may_stay)).then(|| inside.iter().map(|slice| slice.seq).collect())
    }

    /// Returns their bytes, and the objects that are garbage for certain: stored, and named by no commit.
    pub fn drop_some(&mut self, is_meant: impl Fn(u64) -> bool) -> (u64, Vec<BlockName>) {
        let (dropped, kept): (VecDeque<_>, _) = self.slices.drain(..).partition(|slice| is_meant(slice.seq));
        self.slices = kept;
        let mut unnamed = Vec::new();
        for slice in &dropped {
            self.unnoted.add(slice.seq, 0..slice.blocks.len());
            for (index, block) in (0..).zip(&slice.blocks).filter(|_| slice.doubt.is_none()) {
                if let DirtyBlock::Stored { len, .. } = *block {
                    unnamed.push(BlockName { slice_id: slice.place().slice_id, index, len });
                }
            }
        }
        unnamed.dedup();
        (dropped.iter().map(|slice| u64::from(slice.len)).sum(), unnamed)
    }
}
