//! Pure: how long the leases are valid, how far away the leader is, and when to renew them. The leader extends all
//! leases of a client together, with a `pb::Promise`. A distant client must renew one round trip earlier, and also
//! between queries.

use std::time::{Duration, Instant};

/// Clocks may run at different rates, so only this share of the granted time is used, percent.
const TRUST_PERCENT: u32 = 90;
/// A renewal should arrive while this much time is left.
const RENEW_BEFORE: Duration = Duration::from_millis(80);
/// The shortest interval between two renewal requests.
pub(crate) const RENEW_PAUSE: Duration = Duration::from_millis(20);
/// From this round-trip time on, leases are also renewed between queries.
const DISTANT: Duration = Duration::from_millis(20);
/// Background renewal stops this many round trips after the last query.
const IDLE_ROUND_TRIPS_MAX: u32 = 6;
/// The round-trip estimate takes at least this long to double. Many renewals wait for a commit, and distances seldom
/// change.
const DOUBLES_IN: Duration = Duration::from_secs(30);

/// The period in which the leases of this client are valid.
#[derive(Debug)]
pub(super) struct Validity {
    /// The start of the period: when the client sent the frame that the last renewal answers.
    pub requested_at: Instant,
    /// The length of the period.
    lasts: Duration,
    /// The longest period on this stream.
    lasts_max: Duration,
    /// When the client last sent a frame only to renew.
    renewal_sent_at: Instant,
    /// About the shortest recent round-trip time, so that a busy leader does not seem distant. Zero: unknown.
    pub round_trip: Duration,
    /// The user accepts cached answers for this long after the leases have expired.
    pub grace: Duration,
}

impl Validity {
    pub fn none(now: Instant) -> Validity {
        Validity {
            requested_at: now,
            lasts: Duration::ZERO,
            lasts_max: Duration::ZERO,
            renewal_sent_at: now,
            round_trip: Duration::ZERO,
            grace: Duration::ZERO,
        }
    }

    pub fn void(&mut self) {
        self.lasts = Duration::ZERO;
        self.lasts_max = Duration::ZERO;
        self.round_trip = Duration::ZERO;
    }

    /// Records a renewal, and updates the round-trip estimate.
    pub fn extend(&mut self, requested_at: Instant, lasts: Duration, now: Instant) {
        let took = now.saturating_duration_since(requested_at);
        let since = requested_at.saturating_duration_since(self.requested_at).min(DOUBLES_IN);
        let most = self.round_trip.mul_f64(1.0 + since.div_duration_f64(DOUBLES_IN));
        self.round_trip = if self.round_trip.is_zero() { took } else { took.min(most) };
        self.requested_at = requested_at;
        self.lasts = lasts * TRUST_PERCENT / 100;
        self.lasts_max = self.lasts_max.max(self.lasts);
    }

    /// Until then, nobody sees a change of which this client has not heard.
    pub fn until(&self) -> Instant {
        self.requested_at + self.lasts
    }

    /// The period with its grace. A node that grants no time may have lost its leadership, so there is no grace then.
    fn serves_for(&self) -> Duration {
        if self.lasts.is_zero() { Duration::ZERO } else { self.lasts + self.grace }
    }

    /// Whether the cache may answer now.
    pub fn serves(&self, now: Instant) -> bool {
        now < self.requested_at + self.serves_for()
    }

    /// False if the leader is so far away that leases expire before their renewal arrives.
    pub fn outlasts_round_trip(&self) -> bool {
        self.round_trip < self.lasts_max + self.grace
    }

    /// Whether to request a renewal now. If so, records the request.
    pub fn starts_renewal(&mut self, now: Instant) -> bool {
        let lead = self.round_trip + RENEW_BEFORE + self.grace / 4;
        let pause = self.serves_for().saturating_sub(lead).max(RENEW_PAUSE);
        let is_due = now >= self.requested_at.max(self.renewal_sent_at) + pause;
        if is_due {
            self.renewal_sent_at = now;
        }
        is_due
    }

    /// Whether it is worth renewing at this time after the last query.
    pub fn needs_background_renewal(&self, idle: Duration) -> bool {
        self.round_trip >= DISTANT && self.outlasts_round_trip() && idle < self.round_trip * IDLE_ROUND_TRIPS_MAX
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
        let mut validity = Validity { grace: grace * MS, ..Validity::none(began) };
        let mut sent = VecDeque::new();
        let mut gaps = 0;
        let mut renewals = 0;
        for ms in 0..12_000 {
            let now = began + ms * MS;
            let counts = ms >= 2_000;
            if let Some(requested_at) = sent.pop_front_if(|requested_at| *requested_at + round_trip * MS <= now) {
                validity.extend(requested_at, (125 + ms % 75) * MS, now);
            }
            gaps += usize::from(counts && !validity.serves(now));
            if validity.starts_renewal(now) {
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
        let mut validity = Validity::none(now);
        validity.extend(now, 200 * MS, now + MS);
        (0..10_000).for_each(|ms| validity.extend(now + ms * MS, 200 * MS, now + (ms + 50) * MS));
        assert!(validity.round_trip < 2 * MS);
    }

    #[test]
    fn grace_ends_and_follows_only_a_real_promise() {
        let now = Instant::now();
        let mut validity = Validity { grace: 1_000 * MS, ..Validity::none(now) };
        validity.extend(now, 100 * MS, now);
        assert!(validity.serves(now + 1_089 * MS) && !validity.serves(now + 1_090 * MS));
        validity.extend(now, Duration::ZERO, now);
        assert!(!validity.serves(now));
    }
}
