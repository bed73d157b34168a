//! Pure: the refresh, which brings the kernel up to date. It drops stale pages, corrects the size, and drops again.
//!
//! Invariant: the kernel's size grows only after its stale pages are gone.

use super::{Known, Next, Pages, RefreshGoal, RunningStep, Step, VOLATILE_FOR, WHOLE, poll};
use holdfast_proto::bugs::{Bug, planted};
use std::time::Instant;

impl Pages {
    /// The next step towards pages with the bytes that were known at the first call. None: the kernel has no others.
    pub(crate) fn drop_stale<T>(&mut self, goal: &mut RefreshGoal, known: Known, now: Instant) -> Option<Next<T>> {
        let version = *goal.version.get_or_insert(known.own_since);
        let invalidations = *goal.first_drop.get_or_insert(self.invalidations);
        // A loss of `--writeback` sets the version back, and the last close the count of invalidations.
        let are_stale = self.kept.version < version.min(known.version)
            || self.invalidations_done < invalidations.min(self.invalidations);
        (are_stale && self.handles > 0).then(|| self.begin_step(Step::Drop, known, now))
    }

    /// Done when the kernel has the bytes and the size that were known at the first call. Gives that size,
    /// as a limit for replies. A closed file has no limit.
    pub fn refresh(&mut self, goal: &mut RefreshGoal, known: Known, now: Instant) -> Next<u64> {
        if self.handles == 0 {
            return Next::Done(u64::MAX);
        }
        if let Some(next) = self.drop_stale(goal, known, now) {
            return next;
        }
        if !goal.is_lowered
            && let Some(next) = self.lower(known, now)
        {
            return next;
        }
        goal.is_lowered = true;
        let size = self.size.min(*goal.size.get_or_insert(self.size));
        if self.kept.bounds.min < size && !planted(Bug::UnpushedSize) {
            return self.raise(known, now);
        }
        if self.invalidations_done < self.invalidations.min(*goal.second_drop.get_or_insert(self.invalidations)) {
            return self.begin_step(Step::Drop, known, now);
        }
        Next::Done(size)
    }

    pub(super) fn begin_step<T>(&mut self, step: Step, known: Known, now: Instant) -> Next<T> {
        if self.running.is_some() {
            return Next::Wait(None);
        }
        if self.agent.needs_quiet() {
            return poll(now);
        }
        match step {
            Step::Grow(size) => self.kept.bounds.begin_store(size),
            _ => self.transfers.may_have_dropped = true,
        }
        let fills = self.transfers.fills_count;
        self.running = Some(RunningStep { step, known, invalidations: self.invalidations, fills });
        Next::Take(step)
    }

    /// The kernel has finished the running notification.
    pub(crate) fn end_step(&mut self, now: Instant) {
        let Some(RunningStep { step, known, invalidations, fills }) = self.running.take() else { return };
        if step != Step::Drop {
            return self.kept.bounds.end_store();
        }
        if known.size != self.size && self.kept.version != 0 {
            self.kept.volatile_until = Some(now + VOLATILE_FOR);
        }
        self.size = known.size;
        self.gap = (self.kept.bounds.min < self.size).then_some(self.kept.bounds.min);
        self.kept.version = known.version;
        self.invalidations_done = invalidations;
        self.dropped(&WHOLE, fills);
    }
}
