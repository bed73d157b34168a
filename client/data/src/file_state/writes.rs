//! Pure: the events of dirty data before its commit. It is written, sealed, uploaded, or cut by a truncation.
//!
//! Invariant: no flush seals a file between two parts of one appending write(2).

use super::{FileState, Moment, Sharing};
use crate::buffer_pool::Memory;
use crate::chunk_writer::{Author, Foreign, Removal, UploadJob, Uploads};
use crate::layout::{ChunkPart, chunk_start};
use crate::session_id::SessionId;
use crate::writers::{Rest, WrittenBy};
use bytes::Bytes;
use holdfast_blocks::keys::BlockName;
use holdfast_blocks::read::Block;
use holdfast_common::error::ClientError;
use std::ops::Range;
use std::time::{Duration, Instant};

/// A wait for a request counts ticks, and not time. So a stall of this process uses up only one.
const TICK: Duration = Duration::from_millis(250);

/// How the write(2) of appended bytes goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Continuation {
    /// The writer has the next part already.
    NextPart,
    /// The kernel sends the rest in another request. Flushes wait for it until `tick`, and then for `ticks_left` more.
    NextRequest { tick: Instant, ticks_left: u32 },
}

impl Continuation {
    pub fn of_rest(rest: Rest, now: impl FnOnce() -> Instant) -> Option<Continuation> {
        let ticks_left = match rest {
            Rest::None => return None,
            Rest::Possible => 1,
            Rest::Certain => 40,
        };
        Some(Continuation::NextRequest { tick: now() + TICK, ticks_left })
    }
}

/// An appending write(2) has begun, and has not ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct AppendHold {
    /// Where the next part belongs.
    end: u64,
    continuation: Continuation,
}

/// Bytes within one chunk.
pub struct Write<'a> {
    pub part: ChunkPart,
    pub bytes: &'a [u8],
    pub memory: Memory,
    pub session: SessionId,
    pub appends: bool,
    pub continuation: Option<Continuation>,
    pub by: WrittenBy,
    pub at: Instant,
}

impl FileState {
    /// Takes written bytes, and returns the blocks that they have filled. `new_id` returns the id of a new slice.
    ///
    /// # Errors
    /// The file has lost data.
    pub fn written(
        &mut self,
        write: Write<'_>,
        moment: impl FnOnce() -> Moment,
        new_id: impl FnOnce() -> u64,
    ) -> Result<Vec<UploadJob>, ClientError> {
        self.check()?;
        let Write { part, bytes, memory, session, appends, continuation, by, at } = write;
        if self.dirty.last_session() != Some(session) {
            self.order_next_writes(moment());
        } else if self.order.version < self.committed.version {
            self.order_after_known_changes(moment());
        }
        let start = chunk_start(part.chunk) + u64::from(part.offset);
        let range = start..start + u64::from(part.len);
        match by {
            WrittenBy::Call { kill_priv, .. } => {
                self.kill_priv |= kill_priv;
                match &mut self.bases {
                    Some(bases) if appends => bases.appended(range.clone()),
                    Some(bases) => bases.wrote(&range),
                    None => {}
                }
            }
            WrittenBy::Mapping => {
                let bases = self.bases.get_or_insert_default();
                let beneath: Vec<_> = self.dirty.placed_within(range.clone()).collect();
                bases.wrote_back(range.clone(), &beneath);
                self.dirty.leave_room_for_patches();
            }
        }
        self.dirty_since.get_or_insert(at);
        self.last_write = Some(at);
        self.touched(at);
        let author = Author { session, appends, continues: continuation.is_some() };
        let jobs = self.dirty.write(&part, bytes, memory, author, new_id);
        self.writers.wrote(by.process(), self.dirty.last_seq());
        if appends {
            self.append_hold = continuation.map(|continuation| AppendHold { end: range.end, continuation });
        } else if by != WrittenBy::Mapping && self.is_within_append() {
            self.append_call_ended();
        }
        Ok(jobs)
    }

    /// Returns the offset of an append. One that continues a write(2) follows its first part, wherever the file ends.
    pub fn append_begins(&mut self) -> u64 {
        let size = self.size_now();
        let Some(hold) = &mut self.append_hold else { return size };
        hold.continuation = Continuation::NextPart;
        hold.end
    }

    /// An earlier process of the mount may have ended between two requests of an append.
    pub(super) fn expect_rest_of_append(&mut self, now: Instant) {
        let end = self.dirty.continue_append();
        let continuation = Continuation::of_rest(Rest::Possible, || now);
        self.append_hold = end.zip(continuation).map(|(end, continuation)| AppendHold { end, continuation });
    }

    /// The writer has taken all parts of a request, or has failed.
    pub fn append_request_ended(&mut self) {
        if self.append_hold.is_some_and(|hold| hold.continuation == Continuation::NextPart) {
            self.append_call_ended();
        }
    }

    /// No write(2) is under way, so no further part of an append comes.
    pub fn append_call_ended(&mut self) {
        self.append_hold = None;
        self.dirty.end_append();
    }

    pub fn is_within_append(&self) -> bool {
        self.append_hold.is_some()
    }

    /// The last slice of a flush that begins now.
    ///
    /// # Errors
    /// The flush must wait for the rest of an append.
    pub fn begin_seal(&mut self, now: Instant) -> Result<u64, Continuation> {
        if let Some(AppendHold { continuation, .. }) = &mut self.append_hold {
            match *continuation {
                Continuation::NextRequest { tick, ticks_left } if now >= tick && ticks_left > 0 => {
                    *continuation = Continuation::NextRequest { tick: now + TICK, ticks_left: ticks_left - 1 };
                    return Err(*continuation);
                }
                Continuation::NextRequest { tick, .. } if now >= tick => self.append_call_ended(),
                waiting => return Err(waiting),
            }
        }
        Ok(self.dirty.last_seq())
    }

    /// As `Dirty::seal`.
    pub fn seal(&mut self, through: u64, inline_max: u32, new_id: impl FnMut(SessionId) -> u64) -> Vec<UploadJob> {
        self.dirty.seal(through, inline_max, new_id)
    }

    /// As `Dirty::refuse_inline`.
    pub fn inline_refused(&mut self, new_id: impl FnMut(SessionId) -> u64) -> Vec<UploadJob> {
        self.dirty.refuse_inline(new_id)
    }

    /// Whether the bytes of an upload lie behind the committed end of the file.
    pub fn is_extended_by(&self, job: &UploadJob) -> bool {
        self.dirty.start_of(job).is_some_and(|start| start >= self.committed.size)
    }

    pub fn staged(&mut self) {
        self.has_staged = true;
    }

    pub fn has_staged(&self) -> bool {
        self.has_staged
    }

    /// A block is durable. False: its slices were dropped meanwhile.
    pub fn upload_succeeded(&mut self, job: &UploadJob, crc32c: u32) -> bool {
        self.dirty.stored(job.seq, job.id, job.bytes.len() as u32, crc32c)
    }

    /// The bytes stay for the next flush.
    pub fn upload_failed(&mut self, job: UploadJob, error: &ClientError) {
        self.dirty.failed(job, error);
    }

    /// As `Dirty::rename`.
    pub fn slices_copied(&mut self, foreign: &Foreign, copy: u64, new_id: impl FnMut() -> u64) -> bool {
        self.dirty.rename(foreign, copy, new_id)
    }

    /// Whether a change that erases this range or none may reach the cluster before the dirty data. `grows`: it may
    /// raise the size. Other clients would then read zeros for dirty data behind the committed end.
    pub fn may_be_overtaken(&self, session: SessionId, erased: Option<Range<u64>>, grows: bool) -> bool {
        // Appended data would move behind a new end, waiting times would replace newer ones, and late data give way.
        let is_plain =
            self.dirty.appended_at().is_none() && self.waiting_times().is_none() && self.dirty.first_late().is_none();
        is_plain
            && !self.dirty.is_empty()
            && !self.dirty.has_failed()
            && !self.dirty.has_foreign(u64::MAX, session)
            && (!grows || self.size_now() == self.committed.size)
            && erased.is_none_or(|range| !self.dirty.overlaps(&range))
    }

    /// The size that the cluster must get for a removal whose dirty data stays uncommitted. None: the rest of that data
    /// could not be committed in its place, or would give the file another size.
    pub fn size_for(&self, removal: &Removal) -> Option<u64> {
        let (end, appends) = self.dirty.after(removal)?;
        let size = self.committed.size;
        let removed = &removal.range;
        if removed.end != u64::MAX {
            let keeps_appends = !appends || removed.end <= size;
            return (keeps_appends && size.max(end) == self.size_now()).then_some(size);
        }
        if end == removed.start {
            (!appends || !self.is_displaced()).then_some(end.min(size))
        } else {
            (!appends).then_some(removed.start)
        }
    }

    /// This mount has removed a range from the file, so its dirty bytes there go too. `parted`: the bytes of the blocks
    /// that `Dirty::parted` has named. Returns the objects that are garbage now. None: uploads have changed the slices.
    pub fn cut(
        &mut self,
        removal: &Removal,
        parted: Vec<((u64, Block), Bytes)>,
        moment: Moment,
    ) -> Option<Vec<BlockName>> {
        let is_as_asked = parted.iter().map(|(block, _)| *block).eq(self.dirty.parted(removal));
        if self.dirty.uploads(removal.through) == Uploads::Running || !is_as_asked {
            return None;
        }
        let unnamed = self.dirty.cut(removal, parted);
        // The rest must not give way to the removal itself.
        self.order = self.order_at(moment);
        self.dirty.reorder_late(|_| self.order);
        self.slices_removed();
        Some(unnamed)
    }

    /// No program can read the file any more. Drops the bytes that no upload or commit has taken yet.
    pub fn became_unreachable(&mut self) {
        if self.sharing == Sharing::Unshared {
            self.dirty.drop_open_blocks();
            self.slices_removed();
        }
    }
}
