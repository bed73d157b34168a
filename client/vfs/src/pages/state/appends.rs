//! Pure: which writes can be appends, and in which order they are taken. No request tells of RWF_APPEND or
//! RWF_NOAPPEND, so each write that can be an append by its offset is checked by itself.
//!
//! Invariant: an append has the kernel's size as its offset, or continues an earlier request of its system call.

use super::bounds::Bounds;
use super::{Next, Pages, Route, Stall, Write, poll};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// The requests of a direct write leave the kernel together, but each may wait 5 s for memory before it is counted.
/// An earlier request that is so late does not exist.
const EARLIER_REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// How the mount finds out whether a write is an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendCheck {
    /// No append has its offset.
    Impossible,
    /// It has O_APPEND, and begins at the kernel's end of the file.
    NoLook,
    /// It extends the file. The kernel then keeps the caller waiting for the reply, also with AIO or io_uring.
    LookAtBlockedCaller,
    /// The caller may have gone on.
    Look,
}

/// Where a write begins, for one that may be an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    /// At the kernel's end of the file, or at the end of the last append.
    Next,
    /// Behind that. The requests of a direct write arrive in any order.
    Later,
}

impl Pages {
    /// Call it after each event. An append may have taken its offset at any time since the last write or resize.
    pub(crate) fn note_append_offsets(&mut self) {
        let Bounds { min, max, .. } = self.kept.bounds.under_lock();
        let earlier = self.append_offsets.take().unwrap_or(min..=max);
        self.append_offsets = Some(min.min(*earlier.start())..=max.max(*earlier.end()));
    }

    /// The offsets that the kernel may have given to an append.
    fn ends(&self) -> RangeInclusive<u64> {
        self.append_offsets.clone().unwrap_or(0..=u64::MAX)
    }

    /// None: no append has this offset.
    fn position(&self, write: &Write) -> Option<Position> {
        let offset = write.range.start;
        let ends = self.ends();
        if ends.contains(&offset) || self.append_end == Some(offset) {
            return Some(Position::Next);
        }
        let is_behind = offset > *ends.end() || self.append_end.is_some_and(|end| offset > end);
        (write.route == Route::Direct && is_behind).then_some(Position::Later)
    }

    pub(crate) fn append_check(&self, write: &Write) -> AppendCheck {
        let ends = self.ends();
        // After a hand-over, the kernel may have any size.
        let is_end_known = *ends.end() < u64::MAX;
        if self.position(write).is_none() {
            AppendCheck::Impossible
        } else if write.appends && is_end_known && ends.contains(&write.range.start) {
            AppendCheck::NoLook
        } else if write.range.end > *ends.end() {
            AppendCheck::LookAtBlockedCaller
        } else {
            AppendCheck::Look
        }
    }

    /// For a write whose caller asks for an append. Waits for the earlier requests of its system call, which may also
    /// fail. False: the offset is not that of an append.
    pub(crate) fn admit_append(&mut self, write: &Write, stall: &mut Stall, now: Instant) -> Next<bool> {
        if write.route == Route::Direct && self.transfers.is_writing_before(write.range.start) {
            return poll(now);
        }
        match self.position(write) {
            Some(Position::Next) => {
                self.append_end = Some(write.range.end);
                Next::Done(true)
            }
            Some(Position::Later) if stall.measure(true, now) < EARLIER_REQUEST_TIMEOUT => poll(now),
            Some(Position::Later) | None => Next::Done(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fh;

    /// A file of 100 bytes.
    fn pages() -> Pages {
        let mut pages = Pages::default();
        pages.kept.bounds = Bounds::exactly(100);
        pages.note_append_offsets();
        pages
    }

    fn direct_write(start: u64) -> Write {
        Write { fh: Fh(1), thread: 1, route: Route::Direct, range: start..start + 10, appends: false }
    }

    #[test]
    fn only_a_write_that_can_be_an_append_needs_a_look() {
        let check = |write| pages().append_check(&write);
        assert_eq!(check(direct_write(95)), AppendCheck::Impossible);
        assert_eq!(check(direct_write(100)), AppendCheck::LookAtBlockedCaller);
        assert_eq!(check(direct_write(110)), AppendCheck::LookAtBlockedCaller);
        assert_eq!(check(Write { route: Route::Pages, ..direct_write(110) }), AppendCheck::Impossible);
        assert_eq!(check(Write { appends: true, ..direct_write(100) }), AppendCheck::NoLook);
    }

    #[test]
    fn a_part_of_an_append_waits_for_a_late_earlier_part_and_goes_on_if_that_fails() {
        let mut pages = pages();
        let [first, second] = [100, 110].map(direct_write);
        let mut stall = Stall::default();
        let mut now = Instant::now();
        pages.begin_write(&second);
        for _ in 0..6000 {
            assert!(matches!(pages.admit_append(&second, &mut stall, now), Next::Wait(_)));
            now += Duration::from_millis(1);
        }

        pages.begin_write(&first);
        assert!(matches!(pages.admit_append(&first, &mut Stall::default(), now), Next::Done(true)));
        assert!(matches!(pages.admit_append(&second, &mut stall, now), Next::Wait(_)));
        pages.end_write(&first);

        assert!(matches!(pages.admit_append(&second, &mut stall, now), Next::Done(true)));
    }
}
