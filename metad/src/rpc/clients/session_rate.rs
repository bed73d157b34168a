//! Limits how fast sessions are opened. Session ids are never reused, and have 32 bits in the names of objects. A
//! client that opened sessions as fast as it can would use them up in days.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// Ten thousand machines may each start some short-lived programs at once.
const BURST: u32 = 200_000;
/// At this rate the ids last for thirteen years, or half as long if tokens use their budget too.
const EVERY: Duration = Duration::from_millis(100);

/// Tokens have a budget of their own, so that they cannot keep other clients out.
#[derive(Default)]
pub struct SessionRate {
    of_clients: Mutex<State>,
    of_tokens: Mutex<State>,
}

struct State {
    left: u32,
    since: Instant,
}

impl Default for State {
    fn default() -> State {
        State { left: BURST, since: Instant::now() }
    }
}

impl State {
    fn take(&mut self, now: Instant) -> bool {
        let more = (now.saturating_duration_since(self.since).as_millis() / EVERY.as_millis()) as u32;
        if more > 0 {
            self.left = self.left.saturating_add(more).min(BURST);
            self.since = now;
        }
        let passes = self.left > 0;
        self.left = self.left.saturating_sub(1);
        passes
    }
}

impl SessionRate {
    /// Whether one more session may be opened now.
    pub(crate) fn passes(&self, now: Instant) -> bool {
        self.of_clients.lock().take(now)
    }

    pub(crate) fn passes_for_token(&self, now: Instant) -> bool {
        self.of_tokens.lock().take(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_may_come_at_once_and_few_for_ever() {
        let (session_rate, now) = (SessionRate::default(), Instant::now());
        assert_eq!((0..2 * BURST).filter(|_| session_rate.passes(now)).count(), BURST as usize);
        assert!(session_rate.passes_for_token(now));
        let later = now + Duration::from_secs(10);
        assert_eq!((0..BURST).filter(|_| session_rate.passes(later)).count(), 100);
    }
}
