//! Pure: how long a copy of a mutation that can be withdrawn stays valid. A killed process waits that long, so the time
//! is short. It grows while the way to the leader takes longer, or no copy would ever arrive in time.

use super::answers;
use crate::withdrawal::Withdrawal;
use bytes::Bytes;
use holdfast_proto::pb::{self, request::Body};
use prost::Message;
use std::time::Duration;

const LIFETIME_MIN: Duration = Duration::from_secs(1);
const LIFETIME_MAX: Duration = Duration::from_secs(64);

/// The lifetime of a client's next copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetime(Duration);

/// A mutation in flight that can be withdrawn.
#[derive(Debug)]
pub struct Expiring {
    pub withdrawal: Withdrawal,
    /// Of its last copy.
    pub lifetime: Lifetime,
}

impl Default for Lifetime {
    fn default() -> Lifetime {
        Lifetime(LIFETIME_MIN)
    }
}

impl Lifetime {
    pub fn get(self) -> Duration {
        self.0
    }

    /// A copy with the lifetime `used` has arrived too late.
    pub fn lengthen(&mut self, used: Lifetime) {
        self.0 = self.0.max(used.0 * 2).min(LIFETIME_MAX);
    }

    /// A mutation got its answer this long after it was submitted.
    pub fn shorten(&mut self, answered_after: Duration) {
        self.0 = self.0.min(answered_after * 2).max(LIFETIME_MIN);
    }

    /// The value of `Mutation.expires_ms` for a copy that is sent at this time of the cluster's clock.
    pub fn end_ms(self, sent: pb::TimeSpec) -> u64 {
        let sent_ms = u64::try_from(sent.sec).unwrap_or_default().saturating_mul(1_000);
        sent_ms.saturating_add(u64::from(sent.nsec / 1_000_000) + self.0.as_millis() as u64)
    }
}

/// The same request with another expiry.
pub fn renewed(request: &Bytes, expires_ms: u64) -> Bytes {
    edited(request, |mutation| mutation.expires_ms = expires_ms)
}

/// A request in the same slot that gets the answer of the mutation, or else prevents the mutation for good.
pub fn withdrawn(request: &Bytes) -> Bytes {
    edited(request, |mutation| {
        mutation.op = Some(answers::probe());
        mutation.expires_ms = 0;
    })
}

fn edited(request: &Bytes, edit: impl FnOnce(&mut pb::Mutation)) -> Bytes {
    // These are our own bytes, so they decode.
    let mut request = pb::Request::decode(request.clone()).unwrap_or_default();
    if let Some(Body::Mutation(mutation)) = &mut request.body {
        edit(mutation);
    }
    request.encode_to_vec().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lifetime_outgrows_a_slow_link_and_returns_with_the_first_quick_answer() {
        let delay = Duration::from_secs(5);
        let mut lifetime = Lifetime::default();
        while lifetime.get() < delay {
            // The copies that were sent together count once.
            let used = lifetime;
            (0..50).for_each(|_| lifetime.lengthen(used));
        }
        lifetime.shorten(delay);
        assert_eq!(lifetime.get(), Duration::from_secs(8));
        lifetime.shorten(Duration::from_millis(3));
        assert_eq!(lifetime, Lifetime::default());
        (0..100).for_each(|_| lifetime.lengthen(lifetime));
        assert_eq!(lifetime.get(), LIFETIME_MAX);
    }
}
