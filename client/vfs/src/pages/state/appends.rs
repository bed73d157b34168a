//! Pure: which writes with O_APPEND or RWF_APPEND are appends, and in which order they are taken.
//!
//! Invariant: an append has the kernel's size as its offset, or continues the last request of its system call. No
//! request tells of RWF_NOAPPEND, so only another offset does.

use super::bounds::Bounds;
use super::{Next, Pages, Route, Stall, poll};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// The requests of an asynchronous write leave the kernel together. An earlier one that is so late does not exist.
const EARLIER_REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

impl Pages {
    /// Call it after each event. An append may have taken its offset at any time since the last write or resize.
    pub(crate) fn note_append_offsets(&mut self) {
        let Bounds { min, max, .. } = self.kept.bounds.under_lock();
        let earlier = self.append_offsets.take().unwrap_or(min..=max);
        self.append_offsets = Some(min.min(*earlier.start())..=max.max(*earlier.end()));
    }

    /// The offsets that the kernel may have given to an append.
    pub(crate) fn ends(&self) -> RangeInclusive<u64> {
        self.append_offsets.clone().unwrap_or(0..=u64::MAX)
    }

    /// The requests of a direct write arrive in any order, so the first to arrive may lie beyond the end.
    pub(crate) fn may_be_part_of_append(&self, offset: u64, route: Route) -> bool {
        let offsets = self.ends();
        offsets.contains(&offset) || (route == Route::Direct && offset > *offsets.end())
    }

    /// Whether a write with this offset is an append. Waits for the earlier requests of its system call.
    pub(crate) fn admit_append(&self, offset: u64, route: Route, stall: &mut Stall, now: Instant) -> Next<bool> {
        let offsets = self.ends();
        if route == Route::Direct && self.transfers.is_writing_before(offset) {
            return poll(now);
        }
        let may_be_early = route == Route::Direct && offset > *offsets.end();
        if may_be_early && stall.measure(true, now) < EARLIER_REQUEST_TIMEOUT {
            return poll(now);
        }
        Next::Done(offsets.contains(&offset) || self.append_end == Some(offset))
    }
}
