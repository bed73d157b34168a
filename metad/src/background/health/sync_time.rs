//! Pure: remembers how long the last disk operations took. A slow disk is idle between two probes, so the operation
//! that runs right now says little.

use std::collections::VecDeque;
use std::time::Duration;

/// A disk is fast again after so many ticks that found it idle, or at work on a new operation.
const SAMPLES_MAX: usize = 12;

#[derive(Default)]
pub struct SyncTime {
    /// Age of the oldest unfinished operation at the last tick.
    age: Duration,
    /// The ages that operations had reached before they ended.
    samples: VecDeque<Duration>,
}

impl SyncTime {
    /// Takes the age of the oldest unfinished operation, once a tick. Returns the longest recent one that has ended.
    pub(crate) fn observe(&mut self, age: Duration) -> Duration {
        if age <= self.age {
            self.samples.push_front(self.age);
            self.samples.truncate(SAMPLES_MAX);
        }
        self.age = age;
        self.samples.iter().copied().max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_sync_is_remembered_through_the_next_one_and_forgotten_by_an_idle_disk() {
        let mut time = SyncTime::default();
        let mut observe = |age| time.observe(Duration::from_secs(age)).as_secs();
        assert!((0..=40).all(|age| observe(age) == 0));
        assert!([0; 4].into_iter().chain(0..=40).all(|age| observe(age) == 40));
        assert!((0..SAMPLES_MAX).all(|_| observe(0) == 40));
        assert_eq!(observe(0), 0);
    }
}
