//! Pure: limits what recalls cost. A lease that stays after a change causes another recall at the next one. So a writer
//! may spend only a share of its time on such recalls, and what is recalled too often is not leased for a while.

use std::time::{Duration, Instant};

/// Recalls of single inodes may take one part in so many of the time.
const SHARE: u32 = 10;
/// The share of this much time can be spent at once.
const BURST: Duration = Duration::from_millis(500);
/// What clients took from each other is not leased for so long. Each time the pause doubles.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(100);
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A token bucket of time.
#[derive(Clone, Copy, Default)]
pub(super) struct Budget {
    /// The costs so far have used the share up to this moment.
    used_until: Option<Instant>,
    /// The end of the last wait. Waits for several clients overlap, and count once.
    waited_until: Option<Instant>,
}

impl Budget {
    pub(crate) fn has_room(&self, now: Instant) -> bool {
        self.used_until.is_none_or(|until| until < now + BURST)
    }

    pub(crate) fn spend(&mut self, cost: Duration, now: Instant) {
        let from = self.used_until.map_or(now, |until| until.max(now));
        self.used_until = Some((from + cost * SHARE).min(now + PAUSE_MAX));
    }

    pub(crate) fn spend_wait(&mut self, since: Instant, now: Instant) {
        let since = self.waited_until.map_or(since, |until| until.max(since));
        self.waited_until = Some(now);
        self.spend(now.saturating_duration_since(since), now);
    }
}

/// A time in which a directory or an inode is not leased.
#[derive(Clone, Copy)]
pub(super) struct Pause {
    pub until: Instant,
    length: Duration,
}

impl Pause {
    /// The pause that follows a recall.
    pub fn after(last: Option<Pause>, now: Instant) -> Pause {
        let doubled = last.filter(|last| last.is_contended(now)).map(|last| 2 * last.length);
        let length = doubled.unwrap_or(PAUSE_MIN).min(PAUSE_MAX);
        Pause { until: now + length, length }
    }

    /// Clients that read four times as long as the pause has lasted are worth the recall.
    pub(crate) fn is_contended(&self, now: Instant) -> bool {
        now < self.until + 4 * self.length
    }
}
