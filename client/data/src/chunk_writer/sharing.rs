//! Small slices that are flushed together share an object. Otherwise, a database that writes a thousand pages between
//! two syncs would need a thousand objects.
//!
//! Slices that share an object follow each other, and are committed and dropped together. So the metadata learns in one
//! commit how many pieces the object has.

use super::{Dirty, DirtyBlock, DirtySlice, UploadJob};
use crate::buffer_pool::Memory;
use crate::session_id::SessionId;
use bytes::Bytes;
use holdfast_blocks::buffer::AlignedBuf;
use holdfast_blocks::cache::BlockId;

/// Larger slices get an object of their own.
const SHARE_BYTES_MAX: u32 = 256 << 10;

/// The place of a slice's bytes in the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shared {
    pub slice_id: u64,
    pub offset: u32,
    pub slice_len: u32,
}

impl Shared {
    /// The bytes and the memory of one slice, from a block that was not stored.
    pub fn part_of(self, job: &mut UploadJob, len: u32) -> (Bytes, Option<Memory>) {
        let (from, len) = (self.offset as usize, len as usize);
        (job.bytes.slice(from..from + len), job.memory.as_mut().and_then(|memory| memory.split(len)))
    }
}

impl DirtySlice {
    /// Where its bytes are, or will be.
    pub(super) fn place(&self) -> Shared {
        self.shared.unwrap_or(Shared { slice_id: self.slice_id, offset: 0, slice_len: self.len })
    }

    pub(super) fn shares_with(&self, next: &DirtySlice) -> bool {
        self.shared.is_some() && self.place().slice_id == next.place().slice_id
    }
}

impl Dirty {
    /// Uploads inline slices after all. `seqs`: their numbers, in order.
    pub(super) fn make_objects(&mut self, seqs: &[u64], mut new_id: impl FnMut(SessionId) -> u64) -> Vec<UploadJob> {
        let mut jobs = Vec::new();
        let mut at = 0;
        while at < seqs.len() {
            let Ok(first) = self.slices.binary_search_by_key(&seqs[at], |slice| slice.seq) else {
                at += 1;
                continue;
            };
            let count = self.group_len(first, &seqs[at..]);
            match count {
                0 | 1 => jobs.extend(self.slices[first].make_object()),
                _ => jobs.push(self.share(first, count, &mut new_id)),
            }
            at += count.max(1);
        }
        jobs
    }

    /// How many slices from `first` on can share one block. `seqs`: the inline slices from there on.
    fn group_len(&self, first: usize, seqs: &[u64]) -> usize {
        let session = SessionId::of_slice(self.slices[first].slice_id);
        let (mut bytes, mut last) = (0, None::<&DirtySlice>);
        let fitting = self.slices.iter().skip(first).zip(seqs).take_while(|(slice, seq)| {
            bytes += slice.len;
            slice.seq == **seq
                && slice.len <= SHARE_BYTES_MAX
                && SessionId::of_slice(slice.slice_id) == session
                && bytes <= self.block_bytes
                && last.replace(*slice).is_none_or(|last| last.goes_with(slice))
        });
        fitting.take(self.batch_max).count()
    }

    fn share(&mut self, first: usize, count: usize, new_id: &mut impl FnMut(SessionId) -> u64) -> UploadJob {
        let slices = || self.slices.iter().skip(first).take(count);
        let slice_len: u32 = slices().map(|slice| slice.len).sum();
        let mut object = AlignedBuf::in_arena(self.arena.as_ref(), slice_len as usize);
        slices().filter_map(DirtySlice::inline).for_each(|bytes| object.extend(bytes, slice_len as usize));
        let bytes = object.freeze();
        let (seq, slice_id) = (self.slices[first].seq, new_id(SessionId::of_slice(self.slices[first].slice_id)));
        let (mut offset, mut memory) = (0, None::<Memory>);
        for slice in self.slices.iter_mut().skip(first).take(count) {
            slice.shared = Some(Shared { slice_id, offset, slice_len });
            let own = bytes.slice(offset as usize..(offset + slice.len) as usize);
            if let Some(DirtyBlock::Inline { memory: Some(more), .. }) = slice.blocks.pop() {
                match &mut memory {
                    Some(all) => all.merge(more),
                    None => memory = Some(more),
                }
            }
            slice.blocks.push(DirtyBlock::Uploading { bytes: own });
            self.unnoted.add(slice.seq, 0..1);
            offset += slice.len;
        }
        UploadJob { seq, id: BlockId { slice_id, index: 0 }, bytes, memory }
    }
}
