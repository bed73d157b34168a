//! Pure: the size in a reply with attributes.
//!
//! Invariant: no reply about an open file has a larger size than the one that goes with the kernel's pages.

use super::{ForcedSize, Growth, Known, Next, Pages, Pending, RefreshGoal, Step};
use holdfast_proto::bugs::{Bug, planted};
use std::time::Instant;

impl Pages {
    /// The size for a reply that the kernel ignores if anything has overtaken it. `attr`: the file as of that reply.
    pub fn show(&mut self, goal: &mut RefreshGoal, thread: u32, attr: Known, known: Known, now: Instant) -> Next<u64> {
        if self.handles == 0 {
            let kept = &mut self.kept;
            kept.size_min = if kept.newest == 0 { attr.size } else { kept.size_min.min(attr.size) };
            let is_alone = !kept.attr_replies.is_pending(now) && kept.resizes == 0;
            kept.size_max = if is_alone { attr.size } else { kept.size_max.max(attr.size) };
            kept.forced.iter_mut().for_each(|forced| forced.size = attr.size.max(forced.size));
            kept.newest = kept.newest.max(attr.version);
            kept.attr_replies.add(thread, now);
            return Next::Done(attr.size);
        }
        if planted(Bug::SizeBeforePages) && attr.size > self.size {
            return Next::Done(attr.size);
        }
        let next = self.refresh(goal, known, now);
        let Next::Done(size) = next else { return next };
        self.reply(thread, size.min(attr.size), known, now)
    }

    /// A reply with an old, larger size would overtake a short read, and not lower the size in its place.
    fn reply(&mut self, thread: u32, size: u64, known: Known, now: Instant) -> Next<u64> {
        if size > known.size && self.barrier.is_pending(now) {
            return Next::Wait(self.barrier.until);
        }
        self.kept.attr_replies.add(thread, now);
        self.add_tail(thread, size, now);
        Next::Done(size)
    }

    /// Whether a reply may show this smaller size without a refresh, which would make the kernel ignore it.
    pub fn show_shorter(&mut self, thread: u32, attr: Known, known: Known, now: Instant) -> bool {
        let is_current = (attr.version, attr.size) == (known.version, known.size);
        let shows = self.handles > 0
            && is_current
            && attr.size <= self.kept.size_min.max(self.growth.size)
            && attr.size < self.kept.size_max;
        if shows {
            self.cut(attr.size, now);
            self.kept.attr_replies.add(thread, now);
            self.add_tail(thread, attr.size, now);
        }
        shows
    }

    /// The size for a reply that the kernel takes in any case.
    pub fn force(&mut self, thread: u32, attr: Known, is_truncation: bool, now: Instant) -> Next<u64> {
        // The step sets the size first. It may then wait for a page that waits for this reply.
        if self.running.is_some() && !self.is_dropping() && self.notifications.is_pending(now) {
            return Next::Wait(self.notifications.until);
        }
        if !is_truncation && self.barrier.is_pending(now) {
            return Next::Wait(self.barrier.until);
        }
        self.kept.attr_replies.add(thread, now);
        self.unvoidable_replies.add(thread, now);
        if self.handles == 0 || (is_truncation && self.kept.version < attr.version) {
            self.set_size(attr.size);
            self.kept.newest = self.kept.newest.max(attr.version);
            match &mut self.running {
                Some(running) if running.known.version < attr.version => running.known.size = attr.size,
                Some(running) if running.step != Step::Drop => running.known.size = attr.size,
                None if self.handles > 0 && self.kept.cached.is_empty() => self.kept.version = attr.version,
                _ => {}
            }
        }
        self.tails.is_shortened &= !is_truncation;
        self.add_tail(thread, self.size, now);
        self.raise_size_max(self.size);
        self.kept.forced = Some(ForcedSize { reply: Pending::to(thread, now), size: self.size });
        // `forced` has the timer for this reply.
        self.growth = Growth { reply: Pending { thread, until: None }, size: self.size };
        Next::Done(self.size)
    }
}
