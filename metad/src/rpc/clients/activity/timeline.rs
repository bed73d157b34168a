//! How many requests this node has answered in each minute of the last hour, and how long they took.

use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) const MINUTES: usize = 60;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Answers {
    pub requests: u64,
    pub total_us: u64,
    pub longest_us: u64,
}

impl Answers {
    pub(crate) fn of_one(took: Duration) -> Answers {
        let us = took.as_micros() as u64;
        Answers { requests: 1, total_us: us, longest_us: us }
    }

    pub fn add(&mut self, other: Answers) {
        self.requests = self.requests.saturating_add(other.requests);
        self.total_us = self.total_us.saturating_add(other.total_us);
        self.longest_us = self.longest_us.max(other.longest_us);
    }
}

#[derive(Default)]
pub struct Timeline {
    began: Option<Instant>,
    /// Minutes with answers, by their number. The newest is first.
    minutes: VecDeque<(u64, Answers)>,
}

impl Timeline {
    fn minute(&mut self, now: Instant) -> u64 {
        now.saturating_duration_since(*self.began.get_or_insert(now)).as_secs() / 60
    }

    pub fn add(&mut self, answers: Answers, now: Instant) {
        let minute = self.minute(now);
        match self.minutes.front_mut() {
            Some((newest, sum)) if *newest >= minute => sum.add(answers),
            _ => {
                self.minutes.push_front((minute, answers));
                self.minutes.truncate(MINUTES);
            }
        }
    }

    /// The current minute is first.
    pub(crate) fn last_hour(&mut self, now: Instant) -> Vec<Answers> {
        let current = self.minute(now);
        let mut hour = vec![Answers::default(); MINUTES];
        for (minute, answers) in &self.minutes {
            if let Some(sum) = hour.get_mut(current.saturating_sub(*minute) as usize) {
                sum.add(*answers);
            }
        }
        hour
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_count_in_their_minute_for_an_hour() {
        let start = Instant::now();
        let mut timeline = Timeline::default();
        for (second, us) in (0..6000).step_by(30).zip([3, 5].into_iter().cycle()) {
            timeline.add(Answers::of_one(Duration::from_micros(us)), start + Duration::from_secs(second));
        }
        assert_eq!(timeline.minutes.len(), MINUTES);
        let hour = timeline.last_hour(start + Duration::from_secs(6060));
        assert_eq!(hour[..2], [Answers::default(); 2]);
        assert_eq!(hour[2..], [Answers { requests: 2, total_us: 8, longest_us: 5 }; 58]);
    }
}
