//! Pure: how long the leader's promise lasts, how far away the leader is, and when to ask for the next promise. A
//! distant client must ask a round trip earlier, and also while its programs wait for something else.

use std::time::{Duration, Instant};

/// Clocks may run at different rates: this share of a promise is trusted, percent.
const TRUST_PERCENT: u32 = 90;
/// A new promise should arrive when so much of the last one is left.
const RENEW_BEFORE: Duration = Duration::from_millis(80);
/// Between two requests for one.
pub(crate) const RENEW_PAUSE: Duration = Duration::from_millis(20);
/// From this round trip on, the promise is renewed between queries too, for so many round trips after the last one.
const DISTANT: Duration = Duration::from_millis(20);
const KEPT_FOR_TRIPS: u32 = 6;
/// The known round trip grows no faster. Many promises wait for a commit, and distances seldom change.
const DOUBLES_IN: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Promise {
    /// When the frame left that has brought it.
    pub asked: Instant,
    lasts: Duration,
    /// The longest one of this stream.
    lasts_max: Duration,
    /// When the leader was last asked for nothing but a promise.
    renewed: Instant,
    /// About the shortest of late, so that a busy leader does not seem distant. Zero: unknown.
    pub round_trip: Duration,
    /// The user accepts answers for so long after the end of a promise.
    pub grace: Duration,
}

impl Promise {
    pub fn none(now: Instant) -> Promise {
        let (lasts, lasts_max, round_trip, grace) = Default::default();
        Promise { asked: now, lasts, lasts_max, renewed: now, round_trip, grace }
    }

    pub fn void(&mut self) {
        (self.lasts, self.lasts_max, self.round_trip) = Default::default();
    }

    pub fn heard(&mut self, asked: Instant, lasts: Duration, now: Instant) {
        let took = now.saturating_duration_since(asked);
        let since = asked.saturating_duration_since(self.asked).min(DOUBLES_IN);
        let most = self.round_trip.mul_f64(1.0 + since.div_duration_f64(DOUBLES_IN));
        self.round_trip = if self.round_trip.is_zero() { took } else { took.min(most) };
        (self.asked, self.lasts) = (asked, lasts * TRUST_PERCENT / 100);
        self.lasts_max = self.lasts_max.max(self.lasts);
    }

    /// Until then, nobody sees a change of which this client has not heard.
    pub fn until(&self) -> Instant {
        self.asked + self.lasts
    }

    /// A node that promises nothing may not lead any more.
    fn serves_for(&self) -> Duration {
        if self.lasts.is_zero() { Duration::ZERO } else { self.lasts + self.grace }
    }

    pub fn serves(&self, now: Instant) -> bool {
        now < self.asked + self.serves_for()
    }

    /// False: promises have ended when they arrive.
    pub fn is_of_use(&self) -> bool {
        self.round_trip < self.lasts_max + self.grace
    }

    /// Whether to ask for a new one now.
    pub fn renews(&mut self, now: Instant) -> bool {
        let lead = self.round_trip + RENEW_BEFORE + self.grace / 4;
        let pause = self.serves_for().saturating_sub(lead).max(RENEW_PAUSE);
        let is_due = now >= self.asked.max(self.renewed) + pause;
        if is_due {
            self.renewed = now;
        }
        is_due
    }

    /// Whether it is worth renewing at this time after the last query.
    pub fn is_kept(&self, idle: Duration) -> bool {
        self.round_trip >= DISTANT && self.is_of_use() && idle < self.round_trip * KEPT_FOR_TRIPS
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    const MS: Duration = Duration::from_millis(1);

    /// The milliseconds without a promise, and the renewals, in ten seconds of queries.
    fn gaps_and_renewals(round_trip: u32, grace: u32) -> (usize, usize) {
        let began = Instant::now();
        let mut promise = Promise { grace: grace * MS, ..Promise::none(began) };
        let (mut sent, mut gaps, mut renewals) = (VecDeque::new(), 0, 0);
        for ms in 0..12_000 {
            let (now, counts) = (began + ms * MS, ms >= 2_000);
            if let Some(asked) = sent.pop_front_if(|asked| *asked + round_trip * MS <= now) {
                promise.heard(asked, (125 + ms % 75) * MS, now);
            }
            gaps += usize::from(counts && !promise.serves(now));
            if promise.renews(now) {
                sent.push_back(now);
                renewals += usize::from(counts);
            }
        }
        (gaps, renewals)
    }

    #[test]
    fn promises_have_no_gap_up_to_90_ms_and_with_grace_at_any_distance_on_earth() {
        for (round_trip, grace, renewals_max) in [(1, 0, 300), (80, 0, 500), (90, 0, 500), (400, 1_000, 25)] {
            let (gaps, renewals) = gaps_and_renewals(round_trip, grace);
            assert!(gaps == 0 && renewals <= renewals_max, "{round_trip} ms: {gaps} gaps, {renewals} renewals");
        }
        assert_eq!(gaps_and_renewals(200, 0).0, 10_000);
    }

    #[test]
    fn slow_commits_do_not_make_the_leader_seem_distant() {
        let now = Instant::now();
        let mut promise = Promise::none(now);
        promise.heard(now, 200 * MS, now + MS);
        (0..10_000).for_each(|ms| promise.heard(now + ms * MS, 200 * MS, now + (ms + 50) * MS));
        assert!(promise.round_trip < 2 * MS);
    }

    #[test]
    fn grace_ends_and_follows_only_a_real_promise() {
        let now = Instant::now();
        let mut promise = Promise { grace: 1_000 * MS, ..Promise::none(now) };
        promise.heard(now, 100 * MS, now);
        assert!(promise.serves(now + 1_089 * MS) && !promise.serves(now + 1_090 * MS));
        promise.heard(now, Duration::ZERO, now);
        assert!(!promise.serves(now));
    }
}
