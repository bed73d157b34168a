//! Logs what a client waits for during an outage: once at the start, rarely while it lasts, and once at its end.

use holdfast_common::metrics;
use holdfast_common::wait::{Awaited, Wait};
use std::time::Duration;

const REMINDS_EVERY: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub struct WaitLog {
    cluster: Option<Logged>,
    store: Option<Logged>,
}

#[derive(Debug)]
struct Logged {
    /// How long the wait has lasted so far.
    time: Duration,
    next_line_at: Duration,
}

impl WaitLog {
    /// Takes the current waits. Also sets their metrics.
    pub fn note(&mut self, waits: &[Wait]) {
        for (on, logged) in [(Awaited::Cluster, &mut self.cluster), (Awaited::Store, &mut self.store)] {
            let wait = waits.iter().find(|wait| wait.on == on);
            metrics::waiting(on, wait.map_or(Duration::ZERO, |wait| wait.time));
            let Some(Wait { time, why, .. }) = wait else {
                if let Some(Logged { time, .. }) = logged.take() {
                    tracing::info!(seconds = time.as_secs(), "the wait for {on} is over");
                }
                continue;
            };
            let logged = logged.get_or_insert(Logged { time: *time, next_line_at: Duration::ZERO });
            logged.time = logged.time.max(*time);
            if logged.time >= logged.next_line_at {
                tracing::warn!(seconds = time.as_secs(), why, "calls are waiting for {on}");
                logged.next_line_at = logged.time + REMINDS_EVERY;
            }
        }
    }
}
