//! Pure: unsaved data that nobody waits for. Its writer was killed, its close has failed, or its session is lost.
//!
//! Invariant: such *late* data has a fixed point among the changes of its file. Its commit replaces what came before
//! that point, and gives way to the bytes that came after it (rules/src/apply/ops/commits.md).

use super::FileState;
use crate::chunk_writer::Batch;
use crate::session_id::SessionId;
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::features::Feature;
use holdfast_proto::pb;
use std::ops::Range;
use std::time::Instant;

/// The present, as the client knows it.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    pub instant: Instant,
    /// The same by the cluster's clock.
    pub time: pb::TimeSpec,
    pub session: SessionId,
    /// The cluster's feature level.
    pub level: u32,
}

/// The data that a close has failed to save.
#[derive(Clone, Copy, Debug)]
pub struct FailedClose {
    through: u64,
    point: pb::OrderPoint,
}

impl FileState {
    /// The point after all changes up to this moment.
    pub(super) fn order_at(&self, moment: Moment) -> pb::OrderPoint {
        let size = Feature::WriteHistory.is_at(moment.level).then_some(self.committed.size);
        pb::OrderPoint { version: self.committed.version, time: Some(moment.time), size }
    }

    /// Makes the slices late that `is_due` selects by their number and session.
    fn make_late(&mut self, point: pb::OrderPoint, is_due: impl Fn(u64, SessionId) -> bool) {
        if planted(Bug::LateCommit) {
            return;
        }
        let first = self.dirty.make_late(point, is_due);
        let is_affected = |seqs: &[u64]| first.is_some_and(|first| seqs.contains(&first));
        if let Some(commit) = self.commit.as_ref().filter(|commit| !commit.is_late && is_affected(&commit.seqs)) {
            commit.cancellation.cancel();
        }
    }

    /// The data of other sessions than this one stands where it was written. Others may have changed the file since.
    pub fn session_began(&mut self, live: SessionId) {
        self.make_late(self.order, |_, session| session != live);
    }

    /// What is written from now on comes after all changes so far.
    pub(super) fn order_next_writes(&mut self, moment: Moment) {
        self.session_began(moment.session);
        self.order = self.order_at(moment);
    }

    /// A write comes after the changes that the mount knows. The time stays, because the mount may be cut off by now.
    pub(super) fn order_after_known_changes(&mut self, moment: Moment) {
        self.session_began(moment.session);
        self.order = pb::OrderPoint { time: self.order.time, ..self.order_at(moment) };
    }

    /// A commit has replaced all earlier changes, so the remaining data comes after it. `began`: the time of its start.
    pub(super) fn order_rest_after(&mut self, attr: &pb::Attr, began: pb::TimeSpec) {
        let after = |point: pb::OrderPoint| {
            let moved = pb::OrderPoint { version: attr.data_version, size: point.size.and(Some(attr.size)), ..point };
            if point.version < attr.data_version { moved } else { point }
        };
        self.dirty.reorder_late(after);
        if self.order.version < attr.data_version {
            self.order = pb::OrderPoint { time: Some(began), ..after(self.order) };
        }
    }

    /// This mount has truncated the file, or changed it by fallocate or by a copy. The kernel clears the `zeroed` bytes
    /// of its pages.
    pub fn changed_by_request(&mut self, zeroed: Range<u64>, moment: Moment) {
        self.bases.iter_mut().for_each(|bases| bases.zeroed(zeroed.clone()));
        self.append_call_ended();
        self.order_next_writes(moment);
    }

    /// Nobody waits for the data that is dirty now.
    pub fn abandoned(&mut self, moment: Moment) {
        self.left_behind(self.failed_close(moment), moment);
    }

    /// A close has failed to save the data that is dirty now.
    pub fn close_failed(&mut self, moment: Moment) -> FailedClose {
        self.failed_through = self.dirty.last_seq();
        self.failed_close(moment)
    }

    /// Whether data is still unsaved that a close has failed to save.
    pub fn has_failed_close(&self) -> bool {
        self.dirty.has_any(self.failed_through)
    }

    fn failed_close(&self, moment: Moment) -> FailedClose {
        FailedClose { through: self.dirty.last_seq(), point: self.order_at(moment) }
    }

    /// The last descriptor is gone whose close has failed, so its program has gone on since then.
    pub fn left_behind(&mut self, close: FailedClose, moment: Moment) {
        self.session_began(moment.session);
        self.make_late(close.point, |seq, _| seq <= close.through);
        if !self.dirty.has_timely() {
            self.order = self.order_at(moment);
        }
    }

    /// A process will never wait for its data. It was alive at `alive_at`. `time_at`: the cluster's clock at a moment.
    pub fn writer_died(
        &mut self,
        process: u32,
        alive_at: Instant,
        moment: Moment,
        time_at: impl FnOnce(Instant) -> pb::TimeSpec,
    ) {
        if !self.writers.died(process) {
            return;
        }
        let time = time_at(self.last_write.map_or(alive_at, |written| written.max(alive_at)));
        self.left_behind(self.failed_close(Moment { time, ..moment }), moment);
        self.drop_unsent_times();
    }

    /// Whether a change of a dead writer was sent without a condition, and has no answer yet.
    pub fn awaits_answer(&self) -> bool {
        let commit = self.commit.as_ref().map(|commit| &commit.cancellation);
        commit.into_iter().chain(self.times.in_flight()).any(|change| change.came_too_late())
    }

    /// A cluster without a history of writes has refused a late batch. Returns whether the batch may be sent again,
    /// because the last change of the file, which `attr` shows, came before the batch.
    pub fn pass_earlier_changes(&mut self, batch: &Batch, attr: &pb::Attr) -> bool {
        let Some(refused) = self.dirty.late_of(batch) else { return true };
        let ctime = attr.ctime.unwrap_or_default();
        let is_earlier = refused.time.is_some_and(|time| (ctime.sec, ctime.nsec) < (time.sec, time.nsec));
        if !is_earlier || refused.version == attr.data_version {
            return false;
        }
        let passed = pb::OrderPoint { version: attr.data_version, ..refused };
        self.dirty.reorder_late(|point| if point == refused { passed } else { point });
        true
    }
}
