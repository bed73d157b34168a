//! The cluster's clock, as this client knows it. Each frame of the server says what it shows. In between, the
//! monotonic clock of this machine counts, so a wrong wall clock has no effect.

use holdfast_proto::pb::TimeSpec;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const SECOND_NS: i64 = 1_000_000_000;

/// This machine's wall clock.
pub fn wall() -> TimeSpec {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    TimeSpec { sec: since.as_secs() as i64, nsec: since.subsec_nanos() }
}

#[derive(Debug)]
pub struct ClusterClock {
    started: Instant,
    /// What the cluster's clock showed at `started`, ns since 1970. None: no server has said it, so the wall clock
    /// counts.
    origin_ns: Option<i64>,
}

impl Default for ClusterClock {
    fn default() -> ClusterClock {
        ClusterClock { started: Instant::now(), origin_ns: None }
    }
}

impl ClusterClock {
    /// The server's clock showed `time` between these two moments. Of all times that are possible then, this clock
    /// takes the earliest: files must not come from the future.
    pub fn heard(&mut self, time: &TimeSpec, asked: Instant, received: Instant) {
        let at_start = |moment| to_ns(time).saturating_sub(self.since_start(moment));
        let (earliest, latest) = (at_start(received), at_start(asked));
        if self.origin_ns.is_none_or(|known| !(earliest..=latest).contains(&known)) {
            self.origin_ns = Some(earliest);
        }
    }

    /// What the cluster's clock showed at a moment.
    pub fn at(&self, moment: Instant) -> TimeSpec {
        match self.origin_ns {
            Some(origin_ns) => from_ns(origin_ns.saturating_add(self.since_start(moment))),
            None => from_ns(to_ns(&wall()).saturating_sub(nanos(moment.elapsed()))),
        }
    }

    fn since_start(&self, moment: Instant) -> i64 {
        nanos(moment.saturating_duration_since(self.started))
    }
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// Nanoseconds since 1970. Times after 2262 count as 2262.
fn to_ns(time: &TimeSpec) -> i64 {
    time.sec.saturating_mul(SECOND_NS).saturating_add(i64::from(time.nsec))
}

fn from_ns(ns: i64) -> TimeSpec {
    TimeSpec { sec: ns.div_euclid(SECOND_NS), nsec: ns.rem_euclid(SECOND_NS) as u32 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_follows_the_server_and_is_never_ahead_of_it() {
        let mut clock = ClusterClock::default();
        let at = |ms: u64| clock.started + Duration::from_millis(ms);
        let moments = [at(0), at(10), at(20), at(100), at(101), at(1_000), at(1_010)];
        let shown = |clock: &ClusterClock, moment| to_ns(&clock.at(moment)) / 1_000_000;
        let said = |ms: i64| from_ns(ms * 1_000_000);
        // 50 000 ms at some moment between 0 and 10.
        clock.heard(&said(50_000), moments[0], moments[1]);
        assert_eq!(shown(&clock, moments[2]), 50_010);
        // A faster answer knows it better, and a slow one changes nothing.
        clock.heard(&said(50_095), moments[3], moments[4]);
        assert_eq!(shown(&clock, moments[4]), 50_095);
        clock.heard(&said(50_500), moments[0], moments[5]);
        assert_eq!(shown(&clock, moments[5]), 50_994);
        // The cluster's clock was ahead, and is set back.
        clock.heard(&said(20_000), moments[5], moments[6]);
        assert_eq!(shown(&clock, moments[6]), 20_000);
    }

    #[test]
    fn before_any_server_has_spoken_it_is_the_wall_clock() {
        let difference = to_ns(&ClusterClock::default().at(Instant::now())) - to_ns(&wall());
        assert!(difference.abs() < 10 * SECOND_NS);
    }
}
