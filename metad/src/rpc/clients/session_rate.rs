//! Limits how fast sessions are opened. Session ids are never reused, and have 32 bits in the names of objects. A
//! client that opened sessions as fast as it can would use them up in days.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// Ten thousand machines may each start some short-lived programs at once.
const BURST: u32 = 200_000;
/// At this rate the ids last for thirteen years.
const EVERY: Duration = Duration::from_millis(100);

pub struct SessionRate(Mutex<State>);

struct State {
    left: u32,
    since: Instant,
}

impl Default for SessionRate {
    fn default() -> SessionRate {
        SessionRate(Mutex::new(State { left: BURST, since: Instant::now() }))
    }
}

impl SessionRate {
    /// Whether one more session may be opened now.
    pub fn passes(&self, now: Instant) -> bool {
        let mut state = self.0.lock();
        let more = (now.saturating_duration_since(state.since).as_millis() / EVERY.as_millis()) as u32;
        if more > 0 {
            state.left = state.left.saturating_add(more).min(BURST);
            state.since = now;
        }
        let passes = state.left > 0;
        state.left = state.left.saturating_sub(1);
        passes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_may_come_at_once_and_few_for_ever() {
        let (session_rate, now) = (SessionRate::default(), Instant::now());
        assert_eq!((0..2 * BURST).filter(|_| session_rate.passes(now)).count(), BURST as usize);
        let later = now + Duration::from_secs(10);
        assert_eq!((0..BURST).filter(|_| session_rate.passes(later)).count(), 100);
    }
}
