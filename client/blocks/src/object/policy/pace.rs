//! Pure: what the answers of a store have shown: how long a read takes, and how many requests the store bears.

use std::time::Duration;

/// Reads are measured by their size: up to 64 KiB, 128 KiB, and so on.
const CLASSES: usize = 10;
/// The answers to requests that were sent together count as one "slow down".
const SLOWED_EVERY: Duration = Duration::from_millis(100);
/// No request is sent twice for so long after a "slow down".
const CALM_AFTER: Duration = Duration::from_secs(30);
/// A read is late after so many times the usual time, and not before `LATE_MIN`.
const LATE_FACTOR: u32 = 4;
const LATE_MIN: Duration = Duration::from_millis(150);
/// A put is late when nothing has moved for the same multiple, and at least for this time. Stores sync, so puts vary.
const PUT_LATE_MIN: Duration = Duration::from_secs(1);
/// Before a request of its size was measured, one is late when nothing has moved for this time. A put also gets time
/// for the bytes in the connection's buffers.
const UNMEASURED_LATE: Duration = Duration::from_secs(2);
const UNMEASURED_BYTES_PER_S: u64 = 1 << 20;
/// So many requests earn one hedge. A new client has some hedges, and a limited number can be saved up.
const REQUESTS_A_HEDGE: u32 = 25;
const HEDGES_FIRST: u32 = 4;
const HEDGES_MAX: u32 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Read,
    Put,
}

/// When a request is late.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Late {
    /// So long after it was sent.
    After(Duration),
    /// When no byte has moved for so long. A second copy would only slow down a transfer on a slow line.
    IdleFor(Duration),
}

#[derive(Clone, Copy, Debug)]
struct Times {
    /// The moving average.
    usual: Duration,
    /// Falls fast and rises slowly, so the queues of our own requests hardly count.
    best: Duration,
}

#[derive(Debug)]
pub struct Pace {
    /// Operations of all kinds.
    pub under_way: usize,
    /// A prefetch begins only while fewer are under way.
    prefetches_below: f64,
    prefetches_below_max: f64,
    slowed_at: Option<Duration>,
    times: [Option<Times>; CLASSES],
    put_times: [Option<Times>; CLASSES],
    /// Requests that have not paid for a hedge yet.
    credit: u32,
}

fn class(len: u64) -> usize {
    ((len.saturating_sub(1) >> 16).checked_ilog2().map_or(0, |log| log + 1) as usize).min(CLASSES - 1)
}

impl Pace {
    /// A quarter of the places is never given to prefetches.
    pub fn new(requests_max: usize) -> Pace {
        let most = (requests_max as f64 * 0.75).floor().max(1.0);
        let times = [None; CLASSES];
        Pace {
            under_way: 0,
            prefetches_below: most,
            prefetches_below_max: most,
            slowed_at: None,
            times,
            put_times: times,
            credit: HEDGES_FIRST * REQUESTS_A_HEDGE,
        }
    }

    pub fn has_spare_place(&self) -> bool {
        self.under_way < self.prefetches_below as usize
    }

    /// The store has said that it is busy: half as many requests.
    pub fn slow_down(&mut self, now: Duration) {
        if self.slowed_at.is_none_or(|at| now >= at + SLOWED_EVERY) {
            self.prefetches_below = (self.prefetches_below.min(self.under_way as f64) / 2.0).max(1.0);
            self.slowed_at = Some(now);
        }
    }

    /// The store has served a request. It gets one more at a time after four rounds of these.
    pub fn speed_up(&mut self) {
        self.prefetches_below = (self.prefetches_below + 0.25 / self.prefetches_below).min(self.prefetches_below_max);
    }

    pub fn measured(&mut self, direction: Direction, len: u64, took: Duration) {
        let classes = if direction == Direction::Read { &mut self.times } else { &mut self.put_times };
        let times = classes[class(len)].get_or_insert(Times { usual: took, best: took });
        times.usual = (times.usual * 15 + took) / 16;
        times.best = if took < times.best { (times.best + took) / 2 } else { (times.best * 255 + took) / 256 };
        self.credit = (self.credit + 1).min(REQUESTS_A_HEDGE * HEDGES_MAX);
    }

    /// How long a read of `len` bytes takes on a free line. None: no such read was made.
    pub fn best(&self, len: u64) -> Option<Duration> {
        self.times[class(len)].map(|times| times.best)
    }

    /// A size that was not measured yet goes by the next larger one.
    pub fn late(&self, direction: Direction, len: u64) -> Late {
        let classes = if direction == Direction::Read { &self.times } else { &self.put_times };
        let patience = classes[class(len)..].iter().flatten().next().map(|times| times.usual * LATE_FACTOR);
        match (direction, patience) {
            (Direction::Read, Some(patience)) => Late::After(patience.max(LATE_MIN)),
            (Direction::Read, None) => Late::IdleFor(UNMEASURED_LATE),
            (Direction::Put, Some(patience)) => Late::IdleFor(patience.max(PUT_LATE_MIN)),
            (Direction::Put, None) => {
                Late::IdleFor(UNMEASURED_LATE + Duration::from_secs(len / UNMEASURED_BYTES_PER_S))
            }
        }
    }

    /// Whether a late request may be sent again.
    pub fn take_hedge(&mut self, now: Duration) -> bool {
        let may = self.credit >= REQUESTS_A_HEDGE && self.slowed_at.is_none_or(|at| now >= at + CALM_AFTER);
        self.credit -= if may { REQUESTS_A_HEDGE } else { 0 };
        may
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(pace: &mut Pace) -> usize {
        pace.under_way = 0;
        while pace.has_spare_place() {
            pace.under_way += 1;
        }
        pace.under_way
    }

    #[test]
    fn a_busy_store_gets_half_the_requests_until_it_has_served_many() {
        let mut pace = Pace::new(64);
        (0..100).for_each(|_| pace.measured(Direction::Read, 1, Duration::from_millis(20)));
        assert_eq!(fill(&mut pace), 48);
        (0..30).for_each(|_| pace.slow_down(Duration::ZERO));
        assert_eq!(fill(&mut pace), 24);
        (1..10).for_each(|second| pace.slow_down(Duration::from_secs(second)));
        assert_eq!(fill(&mut pace), 1);
        assert!(!pace.take_hedge(Duration::from_secs(10)) && pace.take_hedge(Duration::from_secs(60)));
        (0..5000).for_each(|_| pace.speed_up());
        assert_eq!(fill(&mut pace), 48);
    }

    #[test]
    fn the_time_of_a_read_goes_by_its_size_and_not_by_our_own_queue() {
        let mut pace = Pace::new(64);
        pace.measured(Direction::Read, 4 << 20, Duration::from_millis(60));
        (0..20).for_each(|_| pace.measured(Direction::Read, 4 << 20, Duration::from_millis(200)));
        assert!(pace.best(4 << 20).is_some_and(|best| best < Duration::from_millis(80)));
        assert_eq!(pace.best(4096), None);
    }
}
