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
/// So many reads earn one second request, and so many of those can be saved up.
const READS_A_HEDGE: u32 = 25;
const HEDGES_MAX: u32 = 8;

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
    /// A guess begins only while fewer are under way.
    guesses_below: f64,
    guesses_below_max: f64,
    slowed_at: Option<Duration>,
    times: [Option<Times>; CLASSES],
    /// Reads that have not paid for a second request yet.
    reads: u32,
}

fn class(len: u64) -> usize {
    ((len.saturating_sub(1) >> 16).checked_ilog2().map_or(0, |log| log + 1) as usize).min(CLASSES - 1)
}

impl Pace {
    /// A quarter of the places is never given to guesses.
    pub fn new(requests_max: usize) -> Pace {
        let most = (requests_max as f64 * 0.75).floor().max(1.0);
        let times = [None; CLASSES];
        Pace { under_way: 0, guesses_below: most, guesses_below_max: most, slowed_at: None, times, reads: 0 }
    }

    pub fn has_spare_place(&self) -> bool {
        self.under_way < self.guesses_below as usize
    }

    /// The store has said that it is busy: half as many requests.
    pub fn slow_down(&mut self, now: Duration) {
        if self.slowed_at.is_none_or(|at| now >= at + SLOWED_EVERY) {
            self.guesses_below = (self.guesses_below.min(self.under_way as f64) / 2.0).max(1.0);
            self.slowed_at = Some(now);
        }
    }

    /// The store has served a request. It gets one more at a time after four rounds of these.
    pub fn speed_up(&mut self) {
        self.guesses_below = (self.guesses_below + 0.25 / self.guesses_below).min(self.guesses_below_max);
    }

    pub fn measured(&mut self, len: u64, took: Duration) {
        let times = self.times[class(len)].get_or_insert(Times { usual: took, best: took });
        times.usual = (times.usual * 15 + took) / 16;
        times.best = if took < times.best { (times.best + took) / 2 } else { (times.best * 255 + took) / 256 };
        self.reads = (self.reads + 1).min(READS_A_HEDGE * HEDGES_MAX);
    }

    /// How long a read of `len` bytes takes on a free line. None: no such read was made.
    pub fn best(&self, len: u64) -> Option<Duration> {
        self.times[class(len)].map(|times| times.best)
    }

    /// When such a read is late. A size that was not read yet goes by the next larger one.
    pub fn patience(&self, len: u64) -> Option<Duration> {
        self.times[class(len)..].iter().flatten().next().map(|times| (times.usual * LATE_FACTOR).max(LATE_MIN))
    }

    /// Whether a late read may be sent again.
    pub fn take_hedge(&mut self, now: Duration) -> bool {
        let may = self.reads >= READS_A_HEDGE && self.slowed_at.is_none_or(|at| now >= at + CALM_AFTER);
        self.reads -= if may { READS_A_HEDGE } else { 0 };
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
        (0..100).for_each(|_| pace.measured(1, Duration::from_millis(20)));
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
        pace.measured(4 << 20, Duration::from_millis(60));
        (0..20).for_each(|_| pace.measured(4 << 20, Duration::from_millis(200)));
        assert!(pace.best(4 << 20).is_some_and(|best| best < Duration::from_millis(80)));
        assert_eq!(pace.best(4096), None);
    }
}
