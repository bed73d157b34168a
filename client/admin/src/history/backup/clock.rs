//! The cluster's clock, as a backup job knows it. All jobs name backups and changes by this clock, so that a restore
//! orders them rightly whatever their machines' clocks show.

use crate::time;
use std::ops::RangeInclusive;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The cluster's clock has shown `time_ms` at some moment between `sent` and `received`.
#[derive(Clone, Copy)]
struct Reading {
    sent: Instant,
    received: Instant,
    time_ms: i64,
}

/// The seconds in which the backups of a bucket begin. A backup is named by its second, and a pinned one is copied into
/// each replica, so its name must be free there.
#[derive(Clone, Copy)]
pub enum Seconds {
    OfReplica = 0,
    OfPrimary = 1,
}

impl Seconds {
    pub(crate) fn first_from(self, second: i64) -> i64 {
        second + (second + self as i64).rem_euclid(2)
    }
}

/// Shows this machine's time until it has a reading.
#[derive(Default)]
pub struct Clock(Mutex<Option<Reading>>);

impl Clock {
    pub fn set(&self, sent: Instant, time_ms: i64) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Reading { sent, received: Instant::now(), time_ms });
    }

    /// The times that the cluster's clock may show now, in milliseconds since 1970.
    fn bounds(&self, own_ms: i64) -> RangeInclusive<i64> {
        let Some(read) = *self.0.lock().unwrap_or_else(PoisonError::into_inner) else { return own_ms..=own_ms };
        let since = |moment: Instant| read.time_ms + moment.elapsed().as_millis() as i64;
        // Both terms are rounded down.
        since(read.received)..=since(read.sent) + 2
    }

    /// This machine's time, as far as it can be right.
    pub fn now_ms(&self) -> i64 {
        let own_ms = time::now_ms();
        let bounds = self.bounds(own_ms);
        if bounds.contains(&own_ms) { own_ms } else { *bounds.start() }
    }

    /// Returns when the cluster's clock is past this second.
    pub(crate) async fn wait_until_after(&self, second: i64) {
        let left_ms = (second + 1) * 1000 - self.bounds(time::now_ms()).start();
        tokio::time::sleep(Duration::from_millis(left_ms.clamp(0, 5000).unsigned_abs())).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_that_is_a_second_behind_uses_the_time_of_the_cluster() {
        let clock = Clock::default();
        let of_cluster = time::now_ms() + 1000;
        clock.set(Instant::now(), of_cluster);
        assert!(clock.now_ms() >= of_cluster);
    }
}
