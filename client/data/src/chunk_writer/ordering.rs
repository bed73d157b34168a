//! Where dirty slices stand among the changes of other clients (`file_state/late.rs`).
//!
//! Invariant: the slices of one commit are all timely, or all late at the same point.

use super::{Batch, Dirty};
use crate::session_id::SessionId;
use holdfast_proto::pb;

impl Dirty {
    /// The session of the newest slice. None: there is no slice.
    pub fn last_session(&self) -> Option<SessionId> {
        self.slices.back().map(|slice| SessionId::of_slice(slice.slice_id))
    }

    /// The point of the oldest late slice.
    pub fn first_late(&self) -> Option<pb::OrderPoint> {
        self.slices.iter().find_map(|slice| slice.late)
    }

    /// Whether somebody may still wait for a slice.
    pub fn has_timely(&self) -> bool {
        self.slices.iter().any(|slice| slice.late.is_none())
    }

    /// The point of the slices in a batch, if they are late by now.
    pub fn late_of(&self, batch: &Batch) -> Option<pb::OrderPoint> {
        self.slices.front().filter(|first| batch.seqs.first() == Some(&first.seq))?.late
    }

    /// Orders the timely slices at `point` that `is_due` selects by their number and session. Returns the first one.
    pub fn make_late(&mut self, point: pb::OrderPoint, is_due: impl Fn(u64, SessionId) -> bool) -> Option<u64> {
        let mut first = None;
        for slice in &mut self.slices {
            if slice.late.is_none() && is_due(slice.seq, SessionId::of_slice(slice.slice_id)) {
                slice.late = Some(point);
                first.get_or_insert(slice.seq);
                self.unnoted.add(slice.seq, 0..1);
            }
        }
        first
    }

    /// Gives each late slice the point that `moved` returns for its present one.
    pub fn reorder_late(&mut self, moved: impl Fn(pb::OrderPoint) -> pb::OrderPoint) {
        for slice in self.slices.iter_mut().filter(|slice| slice.late != slice.late.map(&moved)) {
            slice.late = slice.late.map(&moved);
            self.unnoted.add(slice.seq, 0..1);
        }
    }
}
