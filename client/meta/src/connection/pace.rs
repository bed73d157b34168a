//! Pure: how soon a client that looks for the leader asks a node again. Thousands of clients search at the same time,
//! while the nodes are busy with an election. So pauses grow, have jitter, and end early only for news.

use crate::requests::retry::probe_pause;
use holdfast_proto::pb::{self, response};
use std::time::Duration;

/// A node that is down is asked again after this part of the search so far. That bounds what the pause adds to an
/// outage.
const REFUSED_DIVISOR: u32 = 8;
const REFUSED_MAX: Duration = Duration::from_millis(250);
/// These pauses double with each round, up to the second value.
const SLOW: (Duration, Duration) = (Duration::from_millis(200), Duration::from_millis(1_600));
const WILL_ANNOUNCE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(8));

const HANDSHAKE: (Duration, Duration) = (Duration::from_secs(8), Duration::from_secs(32));
/// From so many clients on, the handshakes of idle ones are worth sparing.
pub const LARGE_CROWD: u32 = 500;
const SMALL_CROWD: u32 = 20;
const CROWD_FACTOR_MAX: u32 = 32;
const IDLE_PAUSE_A_CLIENT: Duration = Duration::from_millis(3);
const IDLE_PAUSES_A_TIMEOUT: u32 = 2;

/// The outcome of a round that has not ended the search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Said {
    /// The node does not lead, and will end the stream when it knows another leader.
    WillAnnounce,
    /// The node is down, or refuses this client.
    Refused,
    /// The same, while another node will announce the next leader.
    Dispensable,
    /// The node may be overloaded: it is silent, leads and answers late, or cannot relay.
    Slow,
}

/// The shortest and the longest pause. `count`: earlier rounds of the node. `jitter`: a random number in [0, 1).
pub fn pause(said: Said, searched: Duration, count: u32, jitter: f32) -> (Duration, Duration) {
    let least = probe_pause(searched, jitter);
    let most = match said {
        Said::WillAnnounce => doubled(WILL_ANNOUNCE, count),
        Said::Refused => (searched / REFUSED_DIVISOR).min(REFUSED_MAX),
        Said::Dispensable => REFUSED_MAX,
        Said::Slow => doubled(SLOW, count),
    };
    (least, most.mul_f32(0.5 + jitter / 2.0).max(least))
}

fn doubled((first, max): (Duration, Duration), count: u32) -> Duration {
    first.saturating_mul(2u32.saturating_pow(count)).min(max)
}

/// How much longer a new connection with TLS is waited for. A node greets a crowd in the order of arrival, so to
/// connect again would only lose the place in that queue.
pub fn handshake_patience(count: u32) -> Duration {
    doubled(HANDSHAKE, count)
}

/// How many times as long a client waits for a node that is down, and for a leader before it asks for a relay. In a
/// crowd, each such attempt takes time from the greetings that all are waiting for.
pub fn crowd_factor(crowd: u32) -> u32 {
    (1 + (crowd / SMALL_CROWD).isqrt()).min(CROWD_FACTOR_MAX)
}

/// How long an idle client waits before it searches, so that busy ones come first. The others follow at 333 a
/// second, for which a node needs half a core with TLS. `crowd`: the number of clients.
pub fn idle_pause(crowd: u32, session_timeout: Duration, jitter: f32) -> Duration {
    (IDLE_PAUSE_A_CLIENT * crowd).min(session_timeout / IDLE_PAUSES_A_TIMEOUT).mul_f32(0.2 + jitter)
}

/// Whether only a node that still leads can have sent this frame. A deposed one sends failures and empty promises.
pub fn proves_leader(frame: &pb::ServerFrame) -> bool {
    let is_answer = |response: &pb::Response| {
        matches!(response.result, Some(response::Result::Reply(_) | response::Result::Errno(_)))
    };
    frame.promise.is_some_and(|promise| promise.lasts_us > 0) || frame.responses.iter().any(is_answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rounds of one node in the first two seconds without news.
    fn rounds(said: Said) -> u32 {
        let (mut searched, mut count) = (Duration::ZERO, 0);
        while searched < Duration::from_secs(2) {
            searched += pause(said, searched, count, 0.5).1;
            count += 1;
        }
        count
    }

    #[test]
    fn a_node_is_seldom_asked_again_without_news() {
        assert!(rounds(Said::Dispensable) < 12);
        assert!(rounds(Said::Refused) < 50 && rounds(Said::Slow) <= 4 && rounds(Said::WillAnnounce) <= 2);
    }

    #[test]
    fn pauses_are_spread_and_bounded_and_news_end_them_as_early_as_ever() {
        let of = |count, jitter| pause(Said::Slow, Duration::ZERO, count, jitter);
        assert!(of(3, 0.0).1 * 3 < of(3, 0.99).1 * 2);
        assert!(of(u32::MAX, 0.99).1 <= SLOW.1 && of(u32::MAX, 0.99).0 < Duration::from_millis(13));
    }

    #[test]
    fn idle_clients_wait_only_in_a_crowd_and_never_risk_their_session() {
        let ms = |crowd, timeout_s| idle_pause(crowd, Duration::from_secs(timeout_s), 0.3).as_secs_f32() * 1000.0;
        assert_eq!(
            [ms(0, 60), ms(200, 60), ms(u32::MAX, 60), ms(10_000, 6)].map(f32::round),
            [0.0, 300.0, 15_000.0, 1500.0]
        );
    }

    #[test]
    fn failures_and_empty_promises_do_not_prove_that_a_node_leads() {
        let frame = |result, lasts_us| pb::ServerFrame {
            responses: vec![pb::Response { result: Some(result), ..Default::default() }],
            promise: Some(pb::Promise { lasts_us, ..Default::default() }),
            ..Default::default()
        };
        let failure = || response::Result::Failure(pb::Failure::default());
        assert!(!proves_leader(&frame(failure(), 0)));
        assert!(proves_leader(&frame(failure(), 1)) && proves_leader(&frame(response::Result::Errno(2), 0)));
    }
}
