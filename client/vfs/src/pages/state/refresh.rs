//! Pure: the refresh, which brings the kernel up to date. It drops stale pages, raises the size, and drops again.
//!
//! Invariant: the kernel's size grows only after its stale pages are gone.

use super::{Known, Next, Pages, Pending, RefreshGoal, RunningStep, Step, VOLATILE_FOR, WHOLE};
use holdfast_proto::bugs::{Bug, planted};
use std::time::Instant;

impl Pages {
    /// Done when the kernel has the bytes and at least the size that were known at the first call. Gives that size.
    pub fn refresh(&mut self, goal: &mut RefreshGoal, known: Known, now: Instant) -> Next<u64> {
        if self.handles == 0 {
            return Next::Done(known.size);
        }
        let version = *goal.version.get_or_insert(known.own_since);
        let invalidations = *goal.first_drop.get_or_insert(self.invalidations);
        // A loss of `--writeback` sets the version back, and the last close the count of invalidations.
        if self.kept.version < version.min(known.version)
            || self.invalidations_done < invalidations.min(self.invalidations)
        {
            return self.begin_step(Step::Drop, known, now);
        }
        let size = self.size.min(*goal.size.get_or_insert(self.size));
        if self.kept.size_min < size && !planted(Bug::UnpushedSize) {
            return match self.kept.forced {
                Some(forced) if forced.size < self.size => Next::Wait(forced.reply.until),
                _ => self.begin_step(Step::Grow(self.size), Known { size: self.size, ..known }, now),
            };
        }
        if self.invalidations_done < self.invalidations.min(*goal.second_drop.get_or_insert(self.invalidations)) {
            return self.begin_step(Step::Drop, known, now);
        }
        Next::Done(size)
    }

    fn begin_step<T>(&mut self, step: Step, known: Known, now: Instant) -> Next<T> {
        if self.running.is_some() {
            return Next::Wait(None);
        }
        if self.barrier.is_pending(now) {
            return Next::Wait(self.barrier.until);
        }
        if let Step::Grow(size) = step {
            if let Some(until) = self.tails.late_until(now) {
                return Next::Wait(Some(until));
            }
            self.raise_size_max(size);
        }
        self.notifications.add(0, now);
        self.running = Some(RunningStep {
            step,
            known,
            invalidations: self.invalidations,
            fills: self.transfers.fills_count,
            blank_end: 0,
        });
        Next::Take(step)
    }

    /// The kernel has finished the running step.
    pub fn end_step(&mut self, now: Instant) {
        let Some(RunningStep { step, known, invalidations, fills, blank_end }) = self.running.take() else { return };
        if let Step::Grow(size) = step {
            return self.raise_size_min(size.min(known.size));
        }
        if known.size != self.size && self.kept.version != 0 {
            self.kept.volatile_until = Some(now + VOLATILE_FOR);
        }
        self.set_size(known.size);
        self.gap = (self.kept.size_min < self.size).then_some(self.kept.size_min);
        self.kept.version = known.version;
        self.invalidations_done = invalidations;
        // The drop has waited for each read that these could overtake.
        self.notifications = Pending::default();
        self.kept.attr_replies = Pending::default();
        self.longer_replies = Pending::default();
        self.transfers.blank_end = blank_end;
        self.last_drop.add(0, now);
        self.dropped(&WHOLE, fills);
    }
}
