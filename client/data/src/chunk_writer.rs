//! Pure, except for the memory it carries: the dirty data of one inode, as slices that are cut into blocks. Decides
//! which slice takes a write, which blocks can be uploaded, and which slices can be committed.
//!
//! Invariant: a later slice hides an earlier one, here and in metadata. So a write joins a slice only if no later slice
//! touches the written range, and slices are committed in order.

use super::buffer_pool::Memory;
use super::layout::{ChunkPart, chunk_start, overlap};
use super::read_plan::{Source, Span};
use crate::session_id::SessionId;
use bytes::Bytes;
use holdfast_blocks::buffer::AlignedBuf;
use holdfast_blocks::cache::BlockId;
use holdfast_blocks::read::Block;
use holdfast_common::error::ClientError;
use holdfast_notes::Arena;
use holdfast_proto::limits::{CHUNK_BYTES, COMMIT_SLICES_MAX};
use holdfast_proto::pb;
use std::collections::VecDeque;
use std::ops::Range;

mod batch;
mod dropping;
mod extent;
pub mod keeping;
mod ordering;
mod packing;
mod renaming;
mod sharing;

pub use batch::Batch;
pub(crate) use dropping::Removal;
use keeping::Unnoted;
pub use renaming::{Foreign, Renewal};
use sharing::Shared;

/// First capacity of a buffer, bytes. A small file must not take the memory of a whole block.
const BUFFER_BYTES_MIN: usize = 4096;
/// A longer slice is likely to fill its block.
const GROWS_FROM_BYTES: u32 = 1 << 20;

/// A full or sealed block to upload.
#[derive(Debug)]
pub struct UploadJob {
    pub seq: u64,
    pub id: BlockId,
    pub bytes: Bytes,
    pub memory: Option<Memory>,
}

#[derive(Debug)]
enum DirtyBlock {
    /// The last block of an unsealed slice, which takes further writes.
    Open {
        buffer: AlignedBuf,
        memory: Option<Memory>,
    },
    Uploading {
        bytes: Bytes,
    },
    /// The next flush uploads it again.
    Failed {
        bytes: Bytes,
        memory: Option<Memory>,
        error: ClientError,
    },
    /// The commit takes the bytes along, so they need no object.
    Inline {
        bytes: Bytes,
        memory: Option<Memory>,
    },
    /// Durable in the object store.
    Stored {
        len: u32,
        crc32c: u32,
    },
}

/// Who writes, and how.
#[derive(Clone, Copy, Debug)]
pub struct Author {
    pub session: SessionId,
    /// With O_APPEND: the data belongs behind the end of the file, wherever that is at the commit.
    pub appends: bool,
    /// The same write(2) appends further bytes behind these.
    pub continues: bool,
}

#[derive(Debug)]
struct DirtySlice {
    /// Number of the slice, in the order in which the slices of the inode were begun.
    seq: u64,
    slice_id: u64,
    chunk: u32,
    chunk_offset: u32,
    len: u32,
    /// As `Author::appends`.
    appended: bool,
    /// It ends within an appending write(2), so no commit should end with it.
    is_continued: bool,
    /// Nobody waits for it, so it gives way to the changes after this point. It takes no further writes.
    late: Option<pb::OrderPoint>,
    /// Takes no further writes.
    sealed: bool,
    /// Where its bytes are, if they are in an object with those of other slices.
    shared: Option<Shared>,
    blocks: Vec<DirtyBlock>,
}

/// How the uploads of a flush stand.
#[derive(Debug, PartialEq, Eq)]
pub enum Uploads {
    Running,
    Stored,
    Failed(ClientError),
}

#[derive(Debug)]
pub struct Dirty {
    block_bytes: u32,
    slices: VecDeque<DirtySlice>,
    seq_next: u64,
    /// Most slices of one commit.
    batch_max: usize,
    /// None: the blocks die with this process.
    arena: Option<Arena>,
    unnoted: Unnoted,
}

impl DirtySlice {
    fn end(&self) -> u32 {
        self.chunk_offset + self.len
    }

    fn touches(&self, part: &ChunkPart) -> bool {
        self.chunk == part.chunk && self.chunk_offset < part.offset + part.len && part.offset < self.end()
    }

    /// First byte of the chunk that this slice can still change.
    fn open_from(&self) -> u32 {
        match self.blocks.last() {
            Some(DirtyBlock::Open { buffer, .. }) => self.end() - buffer.len() as u32,
            _ => self.end(),
        }
    }

    fn takes(&self, part: &ChunkPart, author: Author) -> bool {
        let from = if author.appends { self.end() } else { self.open_from() };
        !self.sealed
            && self.late.is_none()
            && self.chunk == part.chunk
            && self.appended == author.appends
            && SessionId::of_slice(self.slice_id) == author.session
            && (from..=self.end()).contains(&part.offset)
    }

    /// First byte in the file.
    fn start(&self) -> u64 {
        chunk_start(self.chunk) + u64::from(self.chunk_offset)
    }

    /// Whether nothing more is needed before the commit.
    fn is_ready(&self) -> bool {
        self.sealed
            && self.blocks.iter().all(|block| matches!(block, DirtyBlock::Stored { .. } | DirtyBlock::Inline { .. }))
    }

    fn inline(&self) -> Option<&Bytes> {
        match self.blocks.as_slice() {
            [DirtyBlock::Inline { bytes, .. }] => Some(bytes),
            _ => None,
        }
    }

    /// Whether all of it is in one block, which is not on its way to the store.
    fn is_small(&self) -> bool {
        matches!(self.blocks.as_slice(), [DirtyBlock::Open { .. } | DirtyBlock::Failed { .. }])
    }

    fn to_wire(&self) -> pb::Piece {
        let block_crc32c = self.blocks.iter().filter_map(|block| match block {
            DirtyBlock::Stored { crc32c, .. } => Some(*crc32c),
            _ => None,
        });
        let place = self.place();
        pb::Piece {
            chunk: self.chunk,
            chunk_offset: self.chunk_offset,
            len: self.len,
            slice_id: place.slice_id,
            slice_offset: place.offset,
            slice_len: if self.inline().is_some() { 0 } else { place.slice_len },
            block_crc32c: block_crc32c.collect(),
            // A copy, because caches keep it, and would occupy the arena.
            data: self.inline().map(|bytes| Bytes::copy_from_slice(bytes)).unwrap_or_default(),
            origin: None,
        }
    }

    /// Makes the only block inline.
    fn keep_inline(&mut self) {
        match self.blocks.pop() {
            Some(DirtyBlock::Open { buffer, memory }) => {
                self.blocks.push(DirtyBlock::Inline { bytes: buffer.freeze(), memory });
            }
            Some(DirtyBlock::Failed { bytes, memory, .. }) => self.blocks.push(DirtyBlock::Inline { bytes, memory }),
            other => self.blocks.extend(other),
        }
    }

    /// Uploads an inline block after all.
    fn make_object(&mut self) -> Option<UploadJob> {
        self.inline()?;
        let Some(DirtyBlock::Inline { bytes, memory }) = self.blocks.pop() else { return None };
        self.blocks.push(DirtyBlock::Uploading { bytes: bytes.clone() });
        Some(UploadJob { seq: self.seq, id: BlockId { slice_id: self.slice_id, index: 0 }, bytes, memory })
    }

    /// Ends the open block, which is uploaded as it is.
    fn close_block(&mut self) -> Option<UploadJob> {
        let Some(DirtyBlock::Open { .. }) = self.blocks.last() else { return None };
        let Some(DirtyBlock::Open { buffer, memory }) = self.blocks.pop() else { return None };
        let bytes = buffer.freeze();
        let id = BlockId { slice_id: self.slice_id, index: self.blocks.len() as u32 };
        self.blocks.push(DirtyBlock::Uploading { bytes: bytes.clone() });
        Some(UploadJob { seq: self.seq, id, bytes, memory })
    }

    /// Writes `data` at `offset` of the chunk, where `takes` is true. Closes full blocks.
    fn write(
        &mut self,
        offset: u32,
        mut data: &[u8],
        memory: &mut Memory,
        block_bytes: u32,
        arena: Option<&Arena>,
        jobs: &mut Vec<UploadJob>,
    ) {
        let mut at = offset - self.chunk_offset;
        while !data.is_empty() {
            let index = (at / block_bytes) as usize;
            let in_block = (at % block_bytes) as usize;
            let n = data.len().min(block_bytes as usize - in_block);
            let (now, rest) = data.split_at(n);
            if index == self.blocks.len() {
                self.blocks.push(DirtyBlock::Open { buffer: AlignedBuf::in_arena(arena, 0), memory: None });
            }
            if let Some(DirtyBlock::Open { buffer, memory: held }) = self.blocks.last_mut() {
                let over = (buffer.len() - in_block).min(n);
                buffer.as_mut_slice()[in_block..in_block + over].copy_from_slice(&now[..over]);
                let fresh = &now[over..];
                match (held.as_mut(), memory.split(fresh.len())) {
                    (Some(held), Some(more)) => held.merge(more),
                    (None, more) => *held = more,
                    (Some(_), None) => {}
                }
                self.len += fresh.len() as u32;
                if index > 0 || self.len > GROWS_FROM_BYTES {
                    buffer.prepare_for(block_bytes as usize);
                }
                let grown = (buffer.len() + fresh.len()).next_power_of_two();
                buffer.extend(fresh, grown.clamp(BUFFER_BYTES_MIN, block_bytes as usize));
                if buffer.len() == block_bytes as usize {
                    jobs.extend(self.close_block());
                }
            }
            at += n as u32;
            data = rest;
        }
        if self.end() == CHUNK_BYTES {
            self.sealed = true;
            jobs.extend(self.close_block());
        }
    }

    /// Adds the pieces of this slice that are in `range` of the file.
    fn pieces(&self, range: &Range<u64>, block_bytes: u32, out: &mut Vec<Span>) {
        let base = self.start();
        let Some(seen) = overlap(range, &(base..base + u64::from(self.len))) else { return };
        let first = ((seen.start - base) / u64::from(block_bytes)) as usize;
        for (index, block) in self.blocks.iter().enumerate().skip(first) {
            let start = base + index as u64 * u64::from(block_bytes);
            let end = (start + u64::from(block_bytes)).min(base + u64::from(self.len));
            let Some(part) = overlap(&seen, &(start..end)) else { break };
            let from = (part.start - start) as usize;
            let to = (part.end - start) as usize;
            let source = match block {
                DirtyBlock::Open { buffer, .. } => Source::Memory(Bytes::copy_from_slice(&buffer.as_slice()[from..to])),
                DirtyBlock::Uploading { bytes }
                | DirtyBlock::Failed { bytes, .. }
                | DirtyBlock::Inline { bytes, .. } => Source::Memory(bytes.slice(from..to)),
                DirtyBlock::Stored { len, crc32c } => {
                    let place = self.place();
                    let id = BlockId { slice_id: place.slice_id, index: index as u32 };
                    Source::Block(Block { id, len: *len, crc32c: Some(*crc32c) }, place.offset + from as u32)
                }
            };
            out.push(Span { range: part, source });
        }
    }
}

impl Dirty {
    pub fn new(block_bytes: u32) -> Self {
        Dirty {
            block_bytes,
            slices: VecDeque::new(),
            seq_next: 1,
            batch_max: COMMIT_SLICES_MAX,
            arena: None,
            unnoted: Unnoted::default(),
        }
    }

    pub fn block_bytes(&self) -> u32 {
        self.block_bytes
    }

    /// From now on, a commit has room for a patch over each of its slices (`committer/merge.rs`).
    pub fn leave_room_for_patches(&mut self) {
        self.batch_max = COMMIT_SLICES_MAX / 2;
    }

    pub fn is_empty(&self) -> bool {
        self.slices.is_empty()
    }

    pub fn count(&self) -> usize {
        self.slices.len()
    }

    pub fn bytes(&self) -> u64 {
        self.slices.iter().map(|slice| u64::from(slice.len)).sum()
    }

    /// The newest slice. A flush that begins now goes up to here.
    pub fn last_seq(&self) -> u64 {
        self.seq_next - 1
    }

    /// Takes `data`, which is all of `part`, and `memory` for it. A rewrite in place gives unused memory back. `new_id`
    /// returns the id of a new slice of the writer's session.
    pub fn write(
        &mut self,
        part: &ChunkPart,
        data: &[u8],
        mut memory: Memory,
        author: Author,
        new_id: impl FnOnce() -> u64,
    ) -> Vec<UploadJob> {
        let mut jobs = Vec::new();
        let mut target = None;
        for (index, slice) in self.slices.iter().enumerate().rev() {
            if slice.takes(part, author) {
                target = Some(index);
                break;
            }
            if slice.touches(part) {
                break;
            }
        }
        let index = target.unwrap_or_else(|| {
            self.slices.push_back(DirtySlice {
                seq: self.seq_next,
                slice_id: new_id(),
                chunk: part.chunk,
                chunk_offset: part.offset,
                len: 0,
                appended: author.appends,
                is_continued: false,
                late: None,
                sealed: false,
                shared: None,
                blocks: Vec::new(),
            });
            self.seq_next += 1;
            self.slices.len() - 1
        });
        let slice = &mut self.slices[index];
        slice.is_continued = author.continues;
        slice.write(part.offset, data, &mut memory, self.block_bytes, self.arena.as_ref(), &mut jobs);
        let first = (part.offset - slice.chunk_offset) / self.block_bytes;
        self.unnoted.add(slice.seq, first as usize..slice.blocks.len());
        jobs
    }

    /// Seals the slices up to `through`. Returns their blocks to upload, also those whose upload failed before. If the
    /// small slices have at most `inline_max` bytes together, they become inline. `new_id` returns the id of a new
    /// slice of a session.
    pub fn seal(&mut self, through: u64, inline_max: u32, new_id: impl FnMut(SessionId) -> u64) -> Vec<UploadJob> {
        let (mut jobs, mut small, mut small_bytes) = (Vec::new(), Vec::new(), 0);
        for slice in self.slices.iter_mut().take_while(|slice| slice.seq <= through) {
            if !std::mem::replace(&mut slice.sealed, true) && slice.len > GROWS_FROM_BYTES.min(self.block_bytes) {
                // Its last block may move out of a buffer that is too large.
                self.unnoted.add(slice.seq, slice.blocks.len() - 1..slice.blocks.len());
            }
            if slice.is_small() {
                slice.keep_inline();
                small.push(slice.seq);
                small_bytes += u64::from(slice.len);
                continue;
            }
            jobs.extend(slice.close_block());
            for index in 0..slice.blocks.len() {
                if !matches!(slice.blocks[index], DirtyBlock::Failed { .. }) {
                    continue;
                }
                let nothing = DirtyBlock::Uploading { bytes: Bytes::new() };
                if let DirtyBlock::Failed { bytes, memory, .. } = std::mem::replace(&mut slice.blocks[index], nothing) {
                    slice.blocks[index] = DirtyBlock::Uploading { bytes: bytes.clone() };
                    let id = BlockId { slice_id: slice.slice_id, index: index as u32 };
                    jobs.push(UploadJob { seq: slice.seq, id, bytes, memory });
                }
            }
        }
        if small_bytes > u64::from(inline_max) {
            jobs.extend(self.make_objects(&small, new_id));
        }
        jobs
    }

    /// The metadata has no room for inline slices. Returns their blocks to upload. No commit may be running.
    pub fn refuse_inline(&mut self, new_id: impl FnMut(SessionId) -> u64) -> Vec<UploadJob> {
        let inline: Vec<u64> = self.slices.iter().filter(|slice| slice.inline().is_some()).map(|s| s.seq).collect();
        self.make_objects(&inline, new_id)
    }

    /// The places of the slices with bytes in this block: one, or those that share its object.
    fn owner_places(&self, seq: u64, id: BlockId) -> Range<usize> {
        let first = self.slices.partition_point(|slice| slice.seq < seq);
        first..first + self.slices.range(first..).take_while(|slice| slice.place().slice_id == id.slice_id).count()
    }

    fn owners(&mut self, seq: u64, id: BlockId) -> impl Iterator<Item = &mut DirtySlice> {
        self.slices.range_mut(self.owner_places(seq, id))
    }

    /// The first byte in the file of the slices in an upload. None: they were dropped.
    pub fn start_of(&self, job: &UploadJob) -> Option<u64> {
        self.slices.range(self.owner_places(job.seq, job.id)).map(DirtySlice::start).min()
    }

    /// A block is durable. False: its slices were dropped meanwhile.
    pub fn stored(&mut self, seq: u64, id: BlockId, len: u32, crc32c: u32) -> bool {
        let (index, mut seqs) = (id.index as usize, Vec::new());
        for slice in self.owners(seq, id).filter(|slice| index < slice.blocks.len()) {
            slice.blocks[index] = DirtyBlock::Stored { len, crc32c };
            seqs.push(slice.seq);
        }
        seqs.iter().for_each(|seq| self.unnoted.add(*seq, index..index + 1));
        !seqs.is_empty()
    }

    /// An upload failed. The bytes stay.
    pub fn failed(&mut self, mut job: UploadJob, error: &ClientError) {
        for slice in self.owners(job.seq, job.id) {
            let (bytes, memory) = match slice.shared.take() {
                Some(shared) => shared.part_of(&mut job, slice.len),
                None => (job.bytes.clone(), job.memory.take()),
            };
            if let Some(block) = slice.blocks.get_mut(job.id.index as usize) {
                *block = DirtyBlock::Failed { bytes, memory, error: error.clone() };
            }
        }
    }

    /// How the uploads of the slices up to `through` stand. A failure counts when all uploads have ended.
    pub fn uploads(&self, through: u64) -> Uploads {
        let mut failure = None;
        for block in self.slices.iter().take_while(|slice| slice.seq <= through).flat_map(|slice| &slice.blocks) {
            match block {
                DirtyBlock::Open { .. } | DirtyBlock::Uploading { .. } => return Uploads::Running,
                DirtyBlock::Failed { error, .. } => failure = Some(error.clone()),
                DirtyBlock::Stored { .. } | DirtyBlock::Inline { .. } => {}
            }
        }
        failure.map_or(Uploads::Stored, Uploads::Failed)
    }

    /// The dirty pieces in `range` of the file, oldest first.
    pub fn pieces(&self, range: &Range<u64>) -> Vec<Span> {
        let mut out = Vec::new();
        for slice in &self.slices {
            slice.pieces(range, self.block_bytes, &mut out);
        }
        out
    }
}
