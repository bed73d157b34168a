//! Pure: a rate limit that allows bursts.

use std::time::{Duration, Instant};

#[derive(Debug)]
pub struct Pace {
    unit: Duration,
    burst: u32,
    /// When all that was taken so far is paid for.
    paid_at: Option<Instant>,
}

impl Pace {
    /// `unit`: the time that one unit costs.
    pub const fn new(unit: Duration, burst: u32) -> Pace {
        Pace { unit, burst, paid_at: None }
    }

    /// Takes units, and returns how long the caller must wait before it uses them.
    pub fn take(&mut self, units: u32, now: Instant) -> Duration {
        let paid_at = self.paid_at.map_or(now, |at| at.max(now)) + self.unit * units;
        self.paid_at = Some(paid_at);
        (paid_at - now).saturating_sub(self.unit * self.burst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_free_and_a_pause_saves_no_more_than_one() {
        let second = Duration::from_secs(1);
        let mut pace = Pace::new(second, 3);
        let start = Instant::now();
        for now in [start, start + 100 * second] {
            assert_eq!(pace.take(3, now), Duration::ZERO);
            assert_eq!(pace.take(2, now), 2 * second);
            assert_eq!(pace.take(0, now + second), second);
        }
    }
}
