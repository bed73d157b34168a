//! Pure: ends the deadlock between a held fill and a direct write that has its reply.
//!
//! Linux 6.18 drops the pages of such a write before it raises the size, so the write waits for the fill. The fill
//! waits for a smaller size, which the write would undo. But that drop removes the fill's zeros, so it may be answered.
//!
//! Invariant: when the write raises the size, no page has zeros from a fill or a lowering.

use super::transfers::overlap;
use super::{Fill, Known, Next, Pages, Route, ShortRead, Stall, Write, poll};
use crate::pages::page_bytes;
use std::ops::Range;
use std::time::{Duration, Instant};

/// A write that has not returned so long after its reply waits for a page.
const BLOCKED_AFTER: Duration = Duration::from_millis(500);

/// The last direct write that has got its reply.
#[derive(Debug)]
pub(super) struct AnsweredWrite {
    range: Range<u64>,
    /// Since the last fill of its pages has ended.
    stall: Stall,
    /// The agent's count of lowerings when the pages behind the end of the file were dropped.
    dropped_after: Option<u64>,
}

impl AnsweredWrite {
    fn new(range: Range<u64>) -> AnsweredWrite {
        AnsweredWrite { range, stall: Stall::default(), dropped_after: None }
    }

    /// The write may go on if the fill had one of its pages.
    pub fn end_fill(&mut self, fill: &Fill) {
        if overlap(&self.range, &fill.range).is_some() {
            *self = AnsweredWrite::new(self.range.clone());
        }
    }
}

impl Pages {
    pub(super) fn note_answered(&mut self, write: &Write) {
        self.answered_write = (write.route == Route::Direct).then(|| AnsweredWrite::new(write.range.clone()));
    }

    /// The last server has answered this append, which may be blocked.
    pub(crate) fn inherit_append(&mut self, range: Range<u64>) {
        self.kept.bounds.expect_raise(0, range.end, true);
        // The file may have been truncated since, so the return of that call proves no size.
        self.kept.bounds.miss_reply();
        self.answered_write = Some(AnsweredWrite::new(range));
    }

    /// Whether the answered write may still raise the size, and the agent would see that.
    fn expects_raise(&self, known: Known) -> bool {
        let is_quiet = self.paged_writers == 0 && self.kept.resizes == 0 && !self.transfers.is_writing();
        is_quiet && self.is_attached() && self.kept.bounds.pending_raise().is_some_and(|size| size > known.size)
    }

    pub(crate) fn has_blocked_write(&self, known: Known) -> bool {
        let has_stalled = self.answered_write.as_ref().is_some_and(|write| write.stall.total() > BLOCKED_AFTER);
        has_stalled && self.expects_raise(known)
    }

    /// The next step for a short fill whose bytes stop at `end`. None: it is not known to block a write.
    pub(super) fn unblock_write(
        &mut self,
        fill: &Fill,
        end: u64,
        known: Known,
        now: Instant,
    ) -> Option<Next<ShortRead>> {
        let expects_raise = self.expects_raise(known);
        let write = self.answered_write.as_mut()?;
        // The write drops its pages in ascending order, so it may have passed those of all other fills.
        if !self.transfers.is_last_held_in(&write.range, fill)
            || write.stall.measure(expects_raise, now) <= BLOCKED_AFTER
        {
            return None;
        }
        // Only read-ahead has further pages, and the kernel repeats it.
        if end / page_bytes() < write.range.start / page_bytes() {
            return Some(Next::Done(ShortRead::Refuse));
        }
        if self.agent.needs_quiet() || self.kept.bounds.has_pending_store() {
            return Some(poll(now));
        }
        // While the agent is attached, that is the size which the kernel was just seen to have.
        if self.kept.bounds.min > known.size {
            return Some(Next::Take(self.begin_lowering()));
        }
        // A lowering clears the tail of a page that the write may not drop.
        let lowerings_count = Some(self.agent.lowerings_count);
        if std::mem::replace(&mut write.dropped_after, lowerings_count) != lowerings_count {
            return Some(Next::Done(ShortRead::DropFrom(known.size)));
        }
        Some(Next::Done(ShortRead::Answer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inherited_append_proves_no_size() {
        let mut pages = Pages::default();
        pages.inherit_append(100..200);
        assert_eq!(pages.kept.bounds.pending_raise(), Some(200));
        pages.kept.bounds.confirm();
        assert_eq!(pages.kept.bounds.min, 0);
    }
}
