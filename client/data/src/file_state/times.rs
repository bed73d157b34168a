//! Pure: the times of a file with uncommitted data: those of its writes, and those that a program has set meanwhile.
//!
//! Invariant: times that were set are sent, or replaced by later ones, or reported as refused.

use super::FileState;
use crate::session_id::SessionId;
use crate::write_time;
use holdfast_common::error::ClientError;
use holdfast_meta::cancellation::Cancellation;
use holdfast_proto::{FsErrno, pb};
use std::time::Instant;

/// Times that wait. None leaves a time as it is.
#[derive(Clone, Debug, PartialEq)]
pub struct Times {
    pub creds: pb::Creds,
    pub atime: Option<pb::TimeSpec>,
    pub mtime: Option<pb::TimeSpec>,
}

/// Times that a program has set, and that go to the cluster with the dirty data.
#[derive(Debug, Default)]
pub(super) struct WaitingTimes {
    waiting: Option<Times>,
    in_flight: Option<Cancellation>,
    /// Why times that had waited were not set. Each close reports it, until an fsync has.
    refusal: Option<ClientError>,
    /// An announcement of writes is under way.
    is_announcing: bool,
}

impl WaitingTimes {
    pub fn of(waiting: Option<Times>) -> WaitingTimes {
        WaitingTimes { waiting, ..WaitingTimes::default() }
    }

    pub fn in_flight(&self) -> Option<&Cancellation> {
        self.in_flight.as_ref()
    }

    pub fn cancel(&mut self) {
        self.waiting = None;
        self.in_flight.iter().for_each(|change| _ = change.cancel());
    }
}

/// What `Files::show_uncommitted` did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    /// Nothing: all data is committed.
    Committed,
    Uncommitted,
    /// Nothing: a commit decides about size or times. Call `Flusher::quiet`, and ask the cluster again.
    Unsure,
}

/// How other clients learn that a file is being written.
pub enum Announcement {
    /// A commit without slices and without its inode number. Report its end by `announcement_ended`.
    Time(pb::CommitWriteOp),
    /// The file is overwritten in place, so its new mtime needs its new contents.
    Commit,
}

impl FileState {
    pub fn waiting_times(&self) -> Option<&Times> {
        self.times.waiting.as_ref()
    }

    /// A write sets the mtime anew.
    pub(super) fn touched(&mut self, now: Instant) {
        if let Some(times) = &mut self.times.waiting {
            times.mtime = None;
        }
        self.times.waiting.take_if(|times| times.atime.is_none());
        self.write_time.wrote(now);
    }

    /// Lets the next commit set the times, as after a write. False: no commit that is still to begin gives the file at
    /// least this size.
    pub fn touch_with_commit(&mut self, size: u64, now: Instant) -> bool {
        self.touched(now);
        self.has_later_commit(size)
    }

    /// The next flush sets these times.
    pub fn times_set(&mut self, times: &Times) {
        let earlier = self.times.waiting.take();
        let atime = times.atime.or(earlier.as_ref().and_then(|earlier| earlier.atime));
        let mtime = times.mtime.or(earlier.as_ref().and_then(|earlier| earlier.mtime));
        self.times.waiting = Some(Times { creds: times.creds.clone(), atime, mtime });
    }

    /// These times are about to be sent. None: they were changed or dropped meanwhile.
    pub fn times_sending(&mut self, times: &Times) -> Option<Cancellation> {
        self.waiting_times().filter(|waiting| *waiting == times)?;
        Some(self.times.in_flight.insert(Cancellation::default()).clone())
    }

    pub fn times_sent(&mut self) {
        self.times.in_flight = None;
    }

    /// The cluster has set these times, or refused them. The program was told that they are set.
    pub fn times_answered(&mut self, times: &Times, refusal: Option<ClientError>) {
        self.times.waiting.take_if(|waiting| waiting == times);
        self.times.refusal = refusal.or(self.times.refusal.take());
    }

    /// The cluster cannot order times before later changes. The program that has set them may be alive.
    pub(super) fn drop_unsent_times(&mut self) {
        let is_unsent = self.times.in_flight().is_none_or(Cancellation::cancel);
        if is_unsent && self.times.waiting.take().is_some() {
            self.times.refusal = Some(FsErrno::Io.into());
        }
    }

    pub fn times_refusal(&self) -> Option<ClientError> {
        self.times.refusal.clone()
    }

    /// An fsync reports the refusal, so later calls do not.
    pub fn take_times_refusal(&mut self) -> Option<ClientError> {
        self.times.refusal.take()
    }

    /// As `Files::show_uncommitted`. `time_at`: what the cluster's clock showed at a moment.
    pub fn show(
        &mut self,
        attr: &mut pb::Attr,
        mtime_is_set: bool,
        is_final: bool,
        time_at: impl FnOnce(Instant) -> pb::TimeSpec,
    ) -> Shown {
        if !is_final && (self.waiting_times().is_some() || self.is_displaced() || self.write_time.is_open()) {
            return Shown::Unsure;
        }
        if self.dirty.is_empty() {
            return Shown::Committed;
        }
        attr.size = self.size_now();
        if let Some(written) = self.write_time.show(attr, time_at) {
            attr.ctime = Some(write_time::later(attr.ctime.unwrap_or_default(), written));
            attr.mtime = if mtime_is_set { attr.mtime } else { Some(written) };
        }
        Shown::Uncommitted
    }

    /// Whether some dirty data is late, or will be because its session is not the live one.
    pub fn may_give_way(&self, live: SessionId) -> bool {
        self.dirty.first_late().is_some() || self.dirty.has_foreign(u64::MAX, live)
    }

    /// None: other clients need not learn of any write now.
    pub fn announcement_begins(
        &mut self,
        live: SessionId,
        now: Instant,
        time_at: impl FnOnce(Instant) -> pb::TimeSpec,
    ) -> Option<Announcement> {
        let is_live = !self.dirty.is_empty() && !self.may_give_way(live);
        if !is_live || self.times.is_announcing || self.waiting_times().is_some() {
            return None;
        }
        if !self.write_time.take_announcement(now) {
            return None;
        }
        if self.size_now() == self.committed.size {
            return (!self.is_flushing()).then_some(Announcement::Commit);
        }
        self.times.is_announcing = true;
        let written = self.write_time.interim(time_at);
        Some(Announcement::Time(pb::CommitWriteOp { written, found_version: self.version(), ..Default::default() }))
    }

    pub fn announcement_ended(&mut self) {
        self.times.is_announcing = false;
    }
}
