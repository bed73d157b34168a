//! Pure: measures how long a polling request has made no progress.

use std::time::{Duration, Instant};

/// A longer gap between two polls means that the mount itself was frozen or had no core.
const GAP_MAX: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub struct Stall {
    total: Duration,
    last_poll: Option<Instant>,
}

impl Stall {
    /// Returns the time since `is_stalled` was last false.
    pub fn measure(&mut self, is_stalled: bool, now: Instant) -> Duration {
        if !is_stalled {
            *self = Stall::default();
        } else if let Some(last_poll) = self.last_poll.replace(now) {
            self.total += (now - last_poll).min(GAP_MAX);
        }
        self.total
    }

    pub fn total(&self) -> Duration {
        self.total
    }
}
