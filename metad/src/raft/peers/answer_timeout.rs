//! How long a follower may take to answer an append. A half-dead link must not block replication, but a slow
//! disk must get its time. So the timeout doubles whenever it expires, and falls back when answers are quick again.

use std::time::Duration;
use tokio::time::Instant;

pub(super) const SHORTEST: Duration = Duration::from_millis(1_500);
const LONGEST: Duration = Duration::from_secs(48);

/// Shared by the successive streams to one follower.
#[derive(Default)]
pub(super) struct AnswerTimeout {
    /// A longer timeout, and when it was last needed.
    grown: Option<(Duration, Instant)>,
}

impl AnswerTimeout {
    pub(crate) fn current(&self) -> Duration {
        self.grown.map_or(SHORTEST, |(timeout, _)| timeout)
    }

    pub(crate) fn expired(&mut self, now: Instant) {
        self.grown = Some((LONGEST.min(2 * self.current()), now));
    }

    /// One quick answer proves nothing, because an append without new entries needs no sync.
    pub fn answered(&mut self, took: Duration, now: Instant) {
        match &mut self.grown {
            Some((_, needed)) if took > SHORTEST / 2 => *needed = now,
            Some((timeout, needed)) if now > *needed + *timeout => self.grown = None,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_grows_to_a_bound_and_stays_while_answers_are_slow() {
        let start = Instant::now();
        let mut timeout = AnswerTimeout::default();
        timeout.expired(start);
        assert_eq!(timeout.current(), 2 * SHORTEST);
        (0..100).for_each(|_| timeout.expired(start));
        timeout.answered(SHORTEST, start + 2 * LONGEST);
        timeout.answered(Duration::ZERO, start + 3 * LONGEST);
        assert_eq!(timeout.current(), LONGEST);
        timeout.answered(Duration::ZERO, start + 4 * LONGEST);
        assert_eq!(timeout.current(), SHORTEST);
    }
}
