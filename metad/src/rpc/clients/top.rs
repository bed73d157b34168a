//! Pure: how a client has made others wait, for `holdfast top` and the dashboard.

use holdfast_proto::limits::KEEP_ALIVE_MS;
use holdfast_proto::pb;
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

/// Recalls are counted for the current period and the one before.
const PERIOD: Duration = Duration::from_secs(60);
/// A mount takes up to 150 ms for one recall if its kernel has names of the directory.
const NOTABLE_RECALL_MS: u64 = 1_000;
const NOTABLE_UNANSWERED_MS: u64 = 2_000;

/// As `pb::ClientDelays`, in the form in which nodes pass it to each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Delays {
    pub recall_ms: u64,
    pub missed_recalls: u64,
    pub unanswered_ms: u64,
    pub silent_ms: u64,
}

impl Delays {
    pub(crate) fn is_notable(&self) -> bool {
        let is_late = self.unanswered_ms >= NOTABLE_UNANSWERED_MS || self.silent_ms > 2 * KEEP_ALIVE_MS;
        is_late || self.missed_recalls > 0 || self.recall_ms >= NOTABLE_RECALL_MS
    }

    /// Silence alone delays nobody, so it counts last.
    pub(crate) fn rank(&self) -> (u64, u64) {
        (self.recall_ms + self.unanswered_ms, self.silent_ms)
    }
}

impl From<Delays> for pb::ClientDelays {
    fn from(Delays { recall_ms, missed_recalls, unanswered_ms, silent_ms }: Delays) -> pb::ClientDelays {
        pb::ClientDelays { recall_ms, missed_recalls, unanswered_ms, silent_ms }
    }
}

/// The recalls of one stream: the time waited and the number missed, in each period.
#[derive(Default)]
pub struct Recalls {
    period_began: Option<Instant>,
    periods: [(Duration, u64); 2],
}

impl Recalls {
    pub fn ended(&mut self, sent: Instant, now: Instant, is_confirmed: bool) {
        self.age(now);
        self.period_began.get_or_insert(now);
        let (waited, missed) = &mut self.periods[0];
        *waited += now.saturating_duration_since(sent);
        *missed += u64::from(!is_confirmed);
    }

    pub(crate) fn lately(&mut self, now: Instant) -> Delays {
        self.age(now);
        let [new, old] = self.periods;
        Delays { recall_ms: (new.0 + old.0).as_millis() as u64, missed_recalls: new.1 + old.1, ..Delays::default() }
    }

    fn age(&mut self, now: Instant) {
        match self.period_began {
            Some(began) if now >= began + 2 * PERIOD => *self = Recalls::default(),
            Some(began) if now >= began + PERIOD => {
                (self.period_began, self.periods) = (Some(began + PERIOD), [Default::default(), self.periods[0]]);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missed_recall_is_notable_for_two_periods_and_a_quick_one_never() {
        let (mut recalls, now) = (Recalls::default(), Instant::now());
        recalls.ended(now, now + Duration::from_millis(30), true);
        assert!(!recalls.lately(now).is_notable());
        recalls.ended(now, now + Duration::from_millis(200), false);
        let later = recalls.lately(now + PERIOD * 3 / 2);
        assert_eq!((later.recall_ms, later.missed_recalls, later.is_notable()), (230, 1, true));
        assert_eq!(recalls.lately(now + PERIOD * 5 / 2), Delays::default());
    }
}
