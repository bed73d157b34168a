//! Chooses the slices of one commit, and takes its outcome. They are always the first ones.

use super::{Dirty, DirtySlice};
use crate::read_plan::Span;
use crate::session_id::SessionId;
use bytes::Bytes;
use holdfast_proto::limits::{CHUNK_BYTES, REQUEST_BYTES_MAX};
use holdfast_proto::pb;

/// Slices that can be committed, in order.
#[derive(Debug, Default)]
pub struct Batch {
    pub seqs: Vec<u64>,
    pub slices: Vec<pb::Piece>,
    /// `CommitWriteOp::appended_at`
    pub appended_at: Option<u64>,
}

impl Batch {
    /// The number of its last slice.
    pub fn through(&self) -> u64 {
        self.seqs.last().copied().unwrap_or(0)
    }
}

impl DirtySlice {
    /// Upper bound of its size in a commit: four bytes a checksum, a few small numbers, and inline data.
    fn encoded_len(&self) -> usize {
        64 + 4 * self.blocks.len() + self.inline_len()
    }

    fn inline_len(&self) -> usize {
        self.inline().map_or(0, Bytes::len)
    }

    /// Whether one commit can take both. Appended data may have to move, so its commit has nothing else, and no gaps.
    pub(super) fn goes_with(&self, next: &DirtySlice) -> bool {
        let follows = self.start() + u64::from(self.len) == next.start();
        let has_same_session = SessionId::of_slice(self.slice_id) == SessionId::of_slice(next.slice_id);
        has_same_session && self.late == next.late && self.appended == next.appended && (!self.appended || follows)
    }
}

impl Dirty {
    /// The first slices up to `through` that are ready, with at most `inline_max` inline bytes.
    ///
    /// Slices that share an object always come together, also those after `through`: the metadata counts them when they
    /// arrive. A batch ends within an appending write(2) only if no commit can take all of it.
    pub fn ready(&self, through: u64, inline_max: u32) -> Batch {
        let mut batch = Batch::default();
        let (mut bytes, mut inline_bytes) = (0, 0);
        let ready: Vec<_> = self.slices.iter().take_while(|slice| slice.is_ready()).collect();
        let groups = ready.chunk_by(|a, b| a.shares_with(b)).take_while(|group| group[0].seq <= through);
        let mut last: Option<&DirtySlice> = None;
        let mut whole_count = 0;
        let mut is_cut_short = false;
        for group in groups {
            bytes += group.iter().map(|slice| slice.encoded_len()).sum::<usize>();
            inline_bytes += group.iter().map(|slice| slice.inline_len()).sum::<usize>();
            let is_full = batch.seqs.len() + group.len() > self.batch_max
                || bytes > REQUEST_BYTES_MAX / 2
                || inline_bytes > inline_max as usize;
            is_cut_short = last.is_some_and(|last| is_full || !last.goes_with(group[0]));
            if is_cut_short {
                break;
            }
            if last.is_none() {
                batch.appended_at = group[0].appended.then(|| group[0].start());
            }
            last = group.last().copied();
            batch.seqs.extend(group.iter().map(|slice| slice.seq));
            batch.slices.extend(group.iter().map(|slice| slice.to_wire()));
            if last.is_some_and(|last| !last.is_continued) {
                whole_count = batch.seqs.len();
            }
        }
        if whole_count > 0 || !is_cut_short {
            batch.seqs.truncate(whole_count);
            batch.slices.truncate(whole_count);
        }
        batch
    }

    /// The bytes of the slices up to `through` that are not appended, oldest first.
    pub fn placed_through(&self, through: u64) -> Vec<Span> {
        let mut spans = Vec::new();
        for slice in self.slices.iter().take_while(|slice| slice.seq <= through).filter(|slice| !slice.appended) {
            slice.pieces(&(0..u64::MAX), self.block_bytes, &mut spans);
        }
        spans.into_iter().map(Span::detached).collect()
    }

    /// Lets the next commit wait for more of the last append, and returns the end of that. None: the last slice is not
    /// appended.
    pub fn continue_append(&mut self) -> Option<u64> {
        let last = self.slices.back_mut().filter(|slice| slice.appended)?;
        last.is_continued = true;
        Some(last.start() + u64::from(last.len))
    }

    /// No further part of the last append comes, so a commit may end with it.
    pub fn end_append(&mut self) {
        if let Some(last) = self.slices.iter_mut().rfind(|slice| slice.appended) {
            last.is_continued = false;
        }
    }

    /// Forgets the slices up to `through`, which are committed.
    pub fn remove(&mut self, through: u64) {
        while let Some(slice) = self.slices.pop_front_if(|slice| slice.seq <= through) {
            self.unnoted.add(slice.seq, 0..slice.blocks.len());
        }
    }

    /// Whether a slice up to `through` belongs to another session.
    pub fn has_foreign(&self, through: u64, session: SessionId) -> bool {
        self.slices.iter().any(|slice| slice.seq <= through && SessionId::of_slice(slice.slice_id) != session)
    }

    /// Whether a slice up to `through` is left.
    pub fn has_any(&self, through: u64) -> bool {
        self.slices.front().is_some_and(|slice| slice.seq <= through)
    }

    /// Whether a flush needs only one commit, and no upload.
    pub fn is_one_commit(&self, inline_max: u32) -> bool {
        let slices = || self.slices.iter();
        self.bytes() <= u64::from(inline_max)
            && slices().all(DirtySlice::is_small)
            && slices().zip(slices().skip(1)).all(|(slice, next)| slice.goes_with(next))
    }

    /// How many slices can be committed, and whether one of them reaches the end of its chunk.
    pub fn ready_count(&self) -> (usize, bool) {
        let ready = self.slices.iter().take_while(|slice| slice.is_ready());
        ready.fold((0, false), |(count, full), slice| (count + 1, full || slice.end() == CHUNK_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::buffer_pool::BufferPool;
    use crate::chunk_writer::Author;
    use crate::layout::ChunkPart;

    const SESSION: SessionId = SessionId::new(9);
    const AUTHOR: Author = Author { session: SESSION, appends: false, continues: false };

    /// Writes to places apart from each other, each flushed alone and inline.
    fn flushed(count: u32, len: u32) -> Dirty {
        let pool = BufferPool::new(1 << 20);
        let mut dirty = Dirty::new(64 << 10);
        for n in 0..count {
            let part = ChunkPart { chunk: 0, offset: n * 10_000, len, at: 0 };
            let memory = pool.try_take(len).expect("has room");
            dirty.write(&part, &vec![n as u8; len as usize], memory, AUTHOR, || SESSION.get() << 32 | u64::from(n));
            assert!(dirty.seal(dirty.last_seq(), len, |_| unreachable!("is inline")).is_empty());
        }
        dirty
    }

    #[test]
    fn slices_that_share_an_object_are_never_parted() {
        let mut dirty = flushed(4, 100);
        let [job] = &dirty.refuse_inline(|session| session.get() << 32 | 100)[..] else { panic!("one object") };
        assert!(dirty.stored(job.seq, job.id, 400, 7));
        // A flush that began when there were two slices.
        assert_eq!(dirty.ready(2, 0).seqs, [1, 2, 3, 4]);
        assert!(dirty.ready(0, 0).seqs.is_empty());
    }

    #[test]
    fn a_commit_has_no_more_inline_bytes_than_the_volume_takes() {
        let dirty = flushed(4, 100);
        assert_eq!(dirty.ready(4, 250).seqs, [1, 2]);
        assert_eq!(dirty.ready(4, 50).seqs, [1], "the volume refuses it, and then it becomes an object");
    }
}
