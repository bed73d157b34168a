//! Pure: finds the checksum of a block in a piece of a slice. A piece has the checksums of all blocks of the slice, or
//! only those of the blocks that it shows. Otherwise thousands of small pieces would each repeat the whole list.

use crate::{pb, slice_id};
use std::ops::Range;

/// The blocks of a slice that contain `len` bytes from `offset` on.
pub fn blocks_of(offset: u32, len: u32, block_bytes: u32) -> Range<u32> {
    let end = u64::from(offset) + u64::from(len);
    offset / block_bytes..end.div_ceil(u64::from(block_bytes)) as u32
}

/// Index of a block's checksum in a list of `count`, which belongs to a piece that begins at `slice_offset`.
pub fn index_of(block: u32, slice_offset: u32, slice_len: u32, count: usize, block_bytes: u32) -> Option<usize> {
    let is_whole = count == slice_len.div_ceil(block_bytes) as usize;
    let first = if is_whole { 0 } else { slice_offset / block_bytes };
    block.checked_sub(first).map(|index| index as usize).filter(|index| *index < count)
}

impl pb::Piece {
    /// None if the piece does not show the block.
    pub fn checksum(&self, block: u32, block_bytes: u32) -> Option<u32> {
        let list = &self.block_crc32c;
        let index = index_of(block, self.slice_offset, self.slice_len, list.len(), block_bytes)?;
        list.get(index).copied()
    }

    /// Whether its bytes are in the metadata.
    pub fn is_inline(&self) -> bool {
        self.slice_id != 0 && self.slice_len == 0
    }

    /// Whether its bytes are in the volume's own bucket. Those of a hole, an inline or an imported piece are not.
    pub fn has_objects(&self) -> bool {
        self.slice_id != 0 && !self.is_inline() && self.origin.is_none()
    }

    /// Whether each visible block has a checksum, or the slice is one that has none.
    pub fn is_checked(&self, block_bytes: u32) -> bool {
        if let Some(origin) = &self.origin {
            return self.block_crc32c.is_empty() && origin.has(self);
        }
        let may_have_none = self.is_inline() || slice_id::is_foreign(self.slice_id);
        let has_none = may_have_none && self.block_crc32c.is_empty();
        has_none
            || blocks_of(self.slice_offset, self.len, block_bytes)
                .all(|block| self.checksum(block, block_bytes).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_knows_all_blocks_or_those_that_it_shows() {
        let piece = |slice_offset, len, block_crc32c: &[u32]| pb::Piece {
            slice_offset,
            len,
            slice_len: 45,
            block_crc32c: block_crc32c.to_vec(),
            ..Default::default()
        };
        let known = |piece: pb::Piece| [0, 1, 2, 3, 4, 5].map(|block| piece.checksum(block, 10));
        let all = [Some(7), Some(8), Some(9), Some(10), Some(11), None];
        assert_eq!(known(piece(12, 5, &[7, 8, 9, 10, 11])), all);
        assert_eq!(known(piece(12, 20, &[8, 9, 10])), [None, Some(8), Some(9), Some(10), None, None]);
        assert!(piece(12, 20, &[8, 9, 10]).is_checked(10) && !piece(12, 20, &[8, 9]).is_checked(10));
        assert_eq!((blocks_of(12, 20, 10), blocks_of(10, 10, 10), blocks_of(0, 1, 10)), (1..4, 1..2, 0..1));
    }
}
