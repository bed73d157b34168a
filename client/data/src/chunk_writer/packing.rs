//! Dirty slices on their way to the next process of a mount. They keep their ids and their bytes, so a block that the
//! last process has uploaded after all is only uploaded once more.

use super::sharing::Shared;
use super::{BUFFER_BYTES_MIN, Dirty, DirtyBlock, DirtySlice};
use crate::buffer_pool::BufferPool;
use bytes::Bytes;
use holdfast_blocks::buffer::AlignedBuf;
use holdfast_common::error::ClientError;
use holdfast_notes::{Arena, kinds};
use holdfast_proto::pb;

impl DirtyBlock {
    fn pack(&self) -> kinds::DirtyBlock {
        let of = |bytes: &Bytes| kinds::DirtyBlock { bytes: bytes.clone(), ..Default::default() };
        match self {
            DirtyBlock::Open { buffer, .. } => {
                kinds::DirtyBlock { is_open: true, ..of(&Bytes::copy_from_slice(buffer.as_slice())) }
            }
            DirtyBlock::Uploading { bytes } | DirtyBlock::Failed { bytes, .. } => of(bytes),
            DirtyBlock::Inline { bytes, .. } => kinds::DirtyBlock { is_inline: true, ..of(bytes) },
            &DirtyBlock::Stored { len, crc32c } => kinds::DirtyBlock { len, crc32c, ..Default::default() },
        }
    }

    /// A block that was on its way counts as failed, so the next flush uploads it. What does not fit into a smaller
    /// pool is kept all the same.
    fn unpack(block: kinds::DirtyBlock, arena: Option<&Arena>, pool: &BufferPool) -> DirtyBlock {
        let kinds::DirtyBlock { bytes, len, crc32c, is_open, is_inline, .. } = block;
        if bytes.is_empty() {
            return DirtyBlock::Stored { len, crc32c };
        }
        let memory = pool.try_take(bytes.len() as u32);
        if is_open {
            let mut buffer = AlignedBuf::in_arena(arena, 0);
            buffer.extend(&bytes, bytes.len().max(BUFFER_BYTES_MIN));
            return DirtyBlock::Open { buffer, memory };
        }
        let error = ClientError::store("the upload was left to this process");
        if is_inline { DirtyBlock::Inline { bytes, memory } } else { DirtyBlock::Failed { bytes, memory, error } }
    }
}

impl DirtySlice {
    /// Without its blocks.
    pub(super) fn pack_head(&self) -> kinds::DirtySlice {
        let DirtySlice { slice_id, chunk, chunk_offset, len, appended, sealed, late, .. } = *self;
        // As after a failed upload, slices share only an object that is stored.
        let shared = self.shared.filter(|_| self.is_ready()).map(|Shared { slice_id, offset, slice_len }| pb::Piece {
            slice_id,
            slice_offset: offset,
            slice_len,
            ..Default::default()
        });
        kinds::DirtySlice { slice_id, chunk, chunk_offset, len, appended, sealed, shared, late, ..Default::default() }
    }
}

impl Dirty {
    /// The blocks that are on their way to the store. Their bytes do not change any more.
    pub fn payloads(&self) -> Vec<Bytes> {
        let of = |block: &DirtyBlock| match block {
            DirtyBlock::Uploading { bytes } | DirtyBlock::Failed { bytes, .. } => Some(bytes.clone()),
            _ => None,
        };
        self.slices.iter().flat_map(|slice| &slice.blocks).filter_map(of).collect()
    }

    /// Each slice with its number.
    pub fn pack(&self) -> impl Iterator<Item = (u64, kinds::DirtySlice)> {
        self.slices.iter().map(|slice| {
            let blocks = slice.blocks.iter().map(DirtyBlock::pack).collect();
            (slice.seq, kinds::DirtySlice { blocks, ..slice.pack_head() })
        })
    }

    /// Call it in the order of the numbers. Each block that is not stored must have its bytes.
    pub fn unpack(&mut self, seq: u64, slice: kinds::DirtySlice, pool: &BufferPool) {
        let kinds::DirtySlice { slice_id, chunk, chunk_offset, len, appended, sealed, shared, blocks, late, .. } =
            slice;
        let shared = shared.map(|place| Shared {
            slice_id: place.slice_id,
            offset: place.slice_offset,
            slice_len: place.slice_len,
        });
        self.unnoted.add(seq, 0..blocks.len());
        let blocks = blocks.into_iter().map(|block| DirtyBlock::unpack(block, self.arena.as_ref(), pool)).collect();
        self.slices.push_back(DirtySlice {
            seq,
            slice_id,
            chunk,
            chunk_offset,
            len,
            appended,
            is_continued: false,
            late,
            sealed,
            shared,
            blocks,
        });
        self.seq_next = seq + 1;
    }
}
