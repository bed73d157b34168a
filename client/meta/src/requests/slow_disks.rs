//! Pure: how much longer a request may take while the nodes report slow disks. They report nothing if no majority can
//! sync, so a request to a cluster that cannot work still fails in time.

use crate::config::{MetaConfig, NO_DEADLINE, OP_DEADLINE};
use holdfast_daemon::status::nodes::time_for_syncs;
use std::time::{Duration, Instant};

/// A client whose answers are late asks the nodes more often than this.
const REPORT_LASTS: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct SlowDisks {
    /// A program has chosen its own timeout, which holds.
    is_strict: bool,
    /// The extra time by the last report of slow disks, and when that came.
    reported: Option<(Duration, Instant)>,
}

impl SlowDisks {
    pub fn new(config: &MetaConfig) -> SlowDisks {
        SlowDisks { is_strict: ![OP_DEADLINE, NO_DEADLINE].contains(&config.op_deadline), reported: None }
    }

    pub fn note(&mut self, quorum_sync_ms: u32, now: Instant) {
        if quorum_sync_ms > 0 && !self.is_strict {
            self.reported = Some((time_for_syncs(quorum_sync_ms), now));
        }
    }

    pub fn extra_time(&self, now: Instant) -> Duration {
        let recent = self.reported.filter(|(_, at)| now.saturating_duration_since(*at) < REPORT_LASTS);
        recent.map_or(Duration::ZERO, |(extra, _)| extra)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_report_extends_only_a_default_deadline() {
        let now = Instant::now();
        for (is_strict, extra_s) in [(false, 40), (true, 0)] {
            let mut slow = SlowDisks { is_strict, reported: None };
            slow.note(4_000, now);
            // A node that has just started knows nothing of the others.
            slow.note(0, now);
            assert_eq!(slow.extra_time(now).as_secs(), extra_s);
            assert_eq!(slow.extra_time(now + REPORT_LASTS), Duration::ZERO);
        }
    }
}
