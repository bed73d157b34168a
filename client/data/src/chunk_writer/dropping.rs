//! Slices, and ends of slices, that will never be committed.

use super::{Dirty, DirtyBlock, DirtySlice, UploadJob};
use bytes::Bytes;
use holdfast_blocks::cache::BlockId;
use holdfast_blocks::keys::BlockName;
use holdfast_blocks::read::Block;
use holdfast_proto::FsErrno;
use std::ops::Range;

/// A range of a file that is removed from the slices up to a number. Those are sealed.
#[derive(Debug)]
pub struct Removal {
    pub range: Range<u64>,
    pub through: u64,
}

impl Removal {
    /// How many bytes stay, from the beginning of the slice.
    fn leaves(&self, slice: &DirtySlice) -> u32 {
        match slice.seq > self.through || self.range.end <= slice.start() {
            true => slice.len,
            false => self.range.start.saturating_sub(slice.start()).min(slice.len.into()) as u32,
        }
    }
}

impl DirtySlice {
    pub(super) fn stored(&self, index: u32) -> Option<Block> {
        let &DirtyBlock::Stored { len, crc32c } = self.blocks.get(index as usize)? else { return None };
        Some(Block { id: BlockId { slice_id: self.place().slice_id, index }, len, crc32c: Some(crc32c) })
    }
}

impl Dirty {
    pub fn has_failed(&self) -> bool {
        self.slices.iter().flat_map(|slice| &slice.blocks).any(|block| matches!(block, DirtyBlock::Failed { .. }))
    }

    /// The end of the data that would stay, and whether some of it is appended. None: a slice would lose its beginning.
    pub(crate) fn after(&self, removal: &Removal) -> Option<(u64, bool)> {
        self.slices.iter().try_fold((0, false), |(end, appends), slice| {
            let is_split = (slice.start() + 1..slice.start() + u64::from(slice.len)).contains(&removal.range.end);
            match removal.leaves(slice) {
                _ if is_split => None,
                0 => Some((end, appends)),
                len => Some((end.max(slice.start() + u64::from(len)), appends || slice.appended)),
            }
        })
    }

    /// The objects of which only a part would stay, each with its first slice. A commit names whole objects.
    pub(crate) fn parted(&self, removal: &Removal) -> Vec<(u64, Block)> {
        let slices: Vec<_> = self.slices.iter().collect();
        let parted = slices.chunk_by(|a, b| a.shares_with(b)).filter_map(|group| {
            let left: u32 = group.iter().map(|slice| removal.leaves(slice)).sum();
            let is_parted = left < group[0].place().slice_len && !left.is_multiple_of(self.block_bytes);
            Some((group[0].seq, group[0].stored(left / self.block_bytes).filter(|_| is_parted)?))
        });
        parted.collect()
    }

    /// `parted`: with their bytes. No upload of the slices may be running. Returns the objects that are garbage now.
    pub(crate) fn cut(&mut self, removal: &Removal, parted: Vec<((u64, Block), Bytes)>) -> Vec<BlockName> {
        let mut unnamed = Vec::new();
        for ((seq, block), bytes) in parted {
            let owners: Vec<_> = self.owners(seq, block.id).map(|slice| slice.seq).collect();
            owners.into_iter().for_each(|seq| self.unnoted.add(seq, 0..1));
            self.failed(UploadJob { seq, id: block.id, bytes, memory: None }, &FsErrno::NoSpc.into());
            unnamed.push(block.name());
        }
        unnamed.extend(self.shorten(|slice| removal.leaves(slice)));
        unnamed
    }

    /// Returns their bytes, and their objects. Those are garbage unless a commit is under way.
    pub fn drop_all(&mut self) -> (u64, Vec<BlockName>) {
        (self.bytes(), self.shorten(|_| 0))
    }

    /// Drops the bytes that no upload or commit has taken yet.
    pub fn drop_open_blocks(&mut self) {
        self.shorten(|slice| slice.open_from() - slice.chunk_offset);
    }

    fn shorten(&mut self, new_len: impl Fn(&DirtySlice) -> u32) -> Vec<BlockName> {
        let mut unnamed = Vec::new();
        for slice in self.slices.iter_mut().filter(|slice| new_len(slice) < slice.len) {
            slice.len = new_len(slice);
            self.unnoted.add(slice.seq, 0..slice.blocks.len());
            let count = slice.len.div_ceil(self.block_bytes);
            let gone = (count..slice.blocks.len() as u32).filter_map(|index| slice.stored(index));
            unnamed.extend(gone.map(Block::name));
            slice.blocks.truncate(count as usize);
            if let Some(DirtyBlock::Failed { bytes, .. } | DirtyBlock::Inline { bytes, .. }) = slice.blocks.last_mut() {
                bytes.truncate((slice.len - (count - 1) * self.block_bytes) as usize);
            }
        }
        self.slices.retain(|slice| slice.len > 0);
        unnamed.dedup();
        unnamed
    }
}
