//! Pure: the state of one open file: what is committed, what is not yet, and what becomes of that. Its methods are
//! events and questions. Nothing else changes the state.
//!
//! Invariant: each accepted byte is committed, or replaced by a later change, or dropped by `FileState::discard`.
//!
//! | file | events |
//! |---|---|
//! | `writes.rs` | written, sealed, uploaded, cut |
//! | `commits.rs` | a commit begins, succeeds or fails; newer attributes or slices arrive |
//! | `late.rs` | a writer dies, a close fails, the session is lost |
//! | `pages.rs` | the kernel fills or drops pages |
//! | `times.rs` | times are set, shown, announced and sent |
//! | `discard.rs` | data is given up |
//! | `notes.rs` | the state goes to the next process of the mount |

#[cfg(test)]
mod cluster_test;
mod commits;
mod discard;
mod late;
#[cfg(test)]
mod model_test;
mod notes;
mod pages;
mod times;
#[cfg(test)]
mod versions_test;
mod writes;

pub use commits::Condition;
pub use discard::Discard;
pub use late::{FailedClose, Moment};
pub use notes::Inherited;
pub use times::{Announcement, Shown, Times};
pub use writes::{Continuation, Write};

use crate::chunk_writer::Dirty;
use crate::owners::Owners;
use crate::page_bases::PageBases;
use crate::slice_lists::SliceLists;
use crate::write_time::WriteTime;
use crate::writers::Writers;
use commits::{CommitInFlight, Committed};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_notes::Arena;
use holdfast_proto::pb;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Whether other clients can read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    /// It has a name, or another client may have it open.
    Shared,
    /// This mount has removed its last name, and has not asked the cluster about other users yet.
    Removed,
    /// It has no name, and only this mount can use it. So a close need not save it.
    Unshared,
}

/// The files that count together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Limit {
    /// As `Attr.quota`. `Ino::NONE`: all of the volume.
    Quota(Ino),
    /// Those of this user or this group.
    Owners(Owners),
}

/// The background work on a file. None of it decides about data.
#[derive(Debug, Default)]
struct Activity {
    /// Running flushes. They commit, so no background commit is needed.
    flushes: usize,
    is_committing_in_background: bool,
    /// The close of another file has flushed this one.
    was_flushed_ahead: bool,
    /// Bytes that were uploaded behind the end of the file since the last overwrite, fsync or close.
    streamed_bytes: u64,
    compacted_bytes: u64,
}

pub struct FileState {
    /// Handles of this mount. (`vfs` counts opens, which begin before they have a handle.)
    handles: usize,
    /// The last handle is gone. The next open makes another state, and the notes are of that one.
    is_released: bool,
    /// The directory whose quota counts the file, as of the last open. 0: none.
    quota: Ino,
    /// The user and group of the file at the last open.
    owners: Owners,
    sharing: Sharing,
    committed: Committed,
    dirty: Dirty,
    /// When the file got dirty, or had its last commit or failed background flush since.
    dirty_since: Option<Instant>,
    last_write: Option<Instant>,
    writers: Writers,
    /// Some dirty data was written without CAP_FSETID, so the commit clears set-ID bits.
    kill_priv: bool,
    /// Blocks went to the stage on disk.
    has_staged: bool,
    append_hold: Option<writes::AppendHold>,
    /// Where the dirty data stands among the file's changes if its session is lost.
    order: pb::OrderPoint,
    /// The last slice that a close has failed to save. 0: none.
    failed_through: u64,
    commit: Option<CommitInFlight>,
    /// None: no program can map the file for writing.
    bases: Option<PageBases>,
    write_time: WriteTime,
    times: times::WaitingTimes,
    /// The error of data that was discarded. It stays until the last handle is released (loss.rs).
    loss: Option<ClientError>,
    activity: Activity,
    noted: notes::Noted,
}

impl FileState {
    /// `arena`: where dirty blocks outlive the process.
    pub fn new(block_bytes: u32, arena: Option<Arena>) -> Self {
        FileState {
            handles: 0,
            is_released: false,
            quota: Ino::NONE,
            owners: Owners { uid: 0, gid: 0 },
            sharing: Sharing::Shared,
            committed: Committed::default(),
            dirty: Dirty::new(block_bytes).keep_in(arena),
            dirty_since: None,
            last_write: None,
            writers: Writers::default(),
            kill_priv: false,
            has_staged: false,
            append_hold: None,
            order: pb::OrderPoint::default(),
            failed_through: 0,
            commit: None,
            bases: None,
            write_time: WriteTime::default(),
            times: times::WaitingTimes::default(),
            loss: None,
            activity: Activity::default(),
            noted: notes::Noted::default(),
        }
    }

    // ---- handles -----------------------------------------------------------------------------------------------

    pub fn opened(&mut self, attr: &pb::Attr, now: Instant) {
        self.handles += 1;
        self.learned(attr, now);
    }

    /// Takes the attributes of an open, or the first ones after a hand-over.
    pub fn learned(&mut self, attr: &pb::Attr, now: Instant) {
        self.quota = Ino::new(attr.quota);
        self.owners = Owners::of(attr);
        self.observed(attr, now);
    }

    pub fn closed(&mut self) {
        self.handles = self.handles.saturating_sub(1);
    }

    /// Ends the state if it has neither handles nor unsaved data. True only for the call that does it.
    pub fn release_if_idle(&mut self) -> bool {
        if self.handles > 0 || self.is_released || self.is_dirty() {
            return false;
        }
        self.is_released = true;
        self.bases.iter_mut().for_each(PageBases::clear);
        true
    }

    pub fn set_sharing(&mut self, sharing: Sharing) {
        self.sharing = sharing;
    }

    pub fn is_open(&self) -> bool {
        self.handles > 0
    }

    pub fn is_released(&self) -> bool {
        self.is_released
    }

    pub fn sharing(&self) -> Sharing {
        self.sharing
    }

    pub fn quota(&self) -> Ino {
        self.quota
    }

    // ---- the data ----------------------------------------------------------------------------------------------

    pub fn dirty(&self) -> &Dirty {
        &self.dirty
    }

    pub fn lists(&self) -> &SliceLists {
        &self.committed.lists
    }

    pub fn writers(&self) -> &Writers {
        &self.writers
    }

    /// # Errors
    /// The file has lost data.
    pub fn check(&self) -> Result<(), ClientError> {
        self.loss.clone().map_or(Ok(()), Err)
    }

    /// Whether something would be lost with this process.
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty() || self.waiting_times().is_some()
    }

    pub fn committed_size(&self) -> u64 {
        self.committed.size
    }

    /// Size, with uncommitted writes.
    pub fn size_now(&self) -> u64 {
        self.committed.size.max(self.dirty.end().unwrap_or(0))
    }

    /// Size, without uncommitted appends and the writes that came after them.
    pub fn settled_size(&self) -> u64 {
        self.dirty.appended_at().map_or_else(|| self.size_now(), |(_, before)| self.committed.size.max(before))
    }

    /// The bytes by which uncommitted writes make the file longer, if it counts for this limit.
    pub fn growth_under(&self, limit: Limit) -> u64 {
        let counts = match limit {
            Limit::Quota(quota) => quota == Ino::NONE || self.quota == quota,
            Limit::Owners(Owners { uid, gid }) => self.owners.uid == uid || self.owners.gid == gid,
        };
        if counts { self.size_now() - self.committed.size } else { 0 }
    }

    /// Whether only a commit can tell the size and the bytes of the file. Either somebody else has moved its end since
    /// data was appended here, or has changed it after late data. Also true for a moment if the attributes of an own
    /// commit are faster than its answer.
    pub fn is_displaced(&self) -> bool {
        let has_moved = |(start, before): (u64, u64)| start != self.committed.size.max(before);
        let may_give_way = self.dirty.first_late().is_some_and(|late| late.version < self.committed.own_since);
        may_give_way || self.dirty.appended_at().is_some_and(has_moved)
    }

    /// Whether a commit may still change the bytes of this range: it moves appended data, and merges mapped pages.
    pub fn is_unsettled(&self, range: &Range<u64>) -> bool {
        let has_appends = self.dirty.appended_at().is_some_and(|(start, _)| start < range.end);
        (has_appends && range.start < self.size_now()) || self.has_stale_write_backs(range.clone())
    }

    /// Forgets what belonged to slices that are gone.
    fn slices_removed(&mut self) {
        self.writers.forget_saved(|through| self.dirty.has_any(through));
        if let Some(bases) = &mut self.bases {
            bases.retain_written_back(|range| self.dirty.within(range));
        }
        if self.dirty.is_empty() {
            self.dirty_since = None;
            self.kill_priv = false;
            self.append_hold = None;
        }
    }

    /// The first invariant that does not hold.
    #[cfg(test)]
    fn broken_invariant(&self) -> Option<&'static str> {
        let is_clean = self.dirty.is_empty();
        let first_in_commit = self.commit.as_ref().and_then(|commit| commit.seqs.first());
        let written_back = self.bases.iter().flat_map(|bases| bases.written_back(0..u64::MAX));
        let invariants = [
            ("a file that has lost data has no other", self.loss.is_none() || !self.is_dirty()),
            ("a released file has nothing", !self.is_released || (self.handles == 0 && !self.is_dirty())),
            ("dirty data has an age", is_clean == self.dirty_since.is_none()),
            ("dirty data has writers", is_clean == self.writers.all().is_empty()),
            ("own versions end at the newest", self.committed.own_since <= self.committed.version),
            ("a commit has dirty slices", first_in_commit.is_none_or(|seq| self.dirty.has_any(*seq))),
            ("write-backs are dirty", written_back.into_iter().all(|base| self.dirty.overlaps(&base.range))),
            ("only appended data holds commits back", self.append_hold.is_none() || !is_clean),
        ];
        invariants.into_iter().find(|(_, holds)| !holds).map(|(name, _)| name)
    }

    // ---- background work ---------------------------------------------------------------------------------------

    pub fn flush_began(&mut self) {
        self.activity.flushes += 1;
    }

    pub fn flush_ended(&mut self) {
        self.activity.flushes -= 1;
    }

    pub fn is_flushing(&self) -> bool {
        self.activity.flushes > 0
    }

    /// The next attempt waits, because the store or the cluster has a problem.
    pub fn background_flush_failed(&mut self, now: Instant) {
        self.dirty_since = self.dirty_since.and(Some(now));
    }

    /// Whether a background flush should begin: for old data, or for times whose data is committed already.
    pub fn is_flush_due(&self, now: Instant, dirty_max: Duration) -> bool {
        let is_old = self.dirty_since.is_some_and(|since| now >= since + dirty_max);
        let has_only_times = self.dirty.is_empty() && self.waiting_times().is_some();
        !self.is_flushing() && (is_old || has_only_times)
    }

    /// The last slice of a background commit, if one should begin: a chunk is full, or `slices_min` slices are ready.
    pub fn begin_background_commit(&mut self, slices_min: usize) -> Option<u64> {
        let (count, chunk_filled) = self.dirty.ready_count();
        if self.is_flushing() || self.activity.is_committing_in_background || !(chunk_filled || count >= slices_min) {
            return None;
        }
        self.activity.is_committing_in_background = true;
        Some(self.dirty.last_seq())
    }

    pub fn background_commit_ended(&mut self) {
        self.activity.is_committing_in_background = false;
    }

    pub fn is_idle_since(&self, moment: Instant) -> bool {
        self.write_time.is_idle_since(moment)
    }

    /// Whether the close of another file may flush this one now. True once while the file is open.
    pub fn begin_flush_ahead(&mut self) -> bool {
        let may_flush = !self.is_flushing() && self.sharing == Sharing::Shared && !self.activity.was_flushed_ahead;
        self.activity.was_flushed_ahead |= may_flush;
        may_flush
    }

    /// Counts an uploaded block, and returns the length of the stream that it ends. `extends`: it lies behind the end.
    pub fn streamed(&mut self, len: u64, extends: bool) -> u64 {
        self.activity.streamed_bytes = if extends { self.activity.streamed_bytes + len } else { 0 };
        self.activity.streamed_bytes
    }

    pub fn stream_ended(&mut self) {
        self.activity.streamed_bytes = 0;
    }

    pub fn compacted(&mut self, bytes: u64) {
        self.activity.compacted_bytes += bytes;
    }

    pub fn compacted_bytes(&self) -> u64 {
        self.activity.compacted_bytes
    }
}
