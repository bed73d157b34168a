//! The times that decide when a node stands for election, and how long a vote may take.

use std::ops::Range;
use std::time::Duration;

/// Deadline of a pre-vote and of a request to take over, and the length of openraft's own leader lease.
pub(crate) const VOTE_DEADLINE: Duration = Duration::from_millis(2_000);

#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub heartbeat_ms: u64,
    pub election_min_ms: u64,
    pub election_max_ms: u64,
}

/// How long a node waits for a leader before it stands for election.
#[derive(Clone, Debug)]
pub struct Patience {
    /// A node that hears a leader votes for nobody else for this long.
    pub tenure: Duration,
    pub(super) follower: Range<Duration>,
    pub(super) candidate: Range<Duration>,
}

impl Patience {
    pub fn new(timing: &Timing) -> Patience {
        let (min, max) = (Duration::from_millis(timing.election_min_ms), Duration::from_millis(timing.election_max_ms));
        // Heartbeats reach the followers at different times. When the first one stands, the tenures of the others must
        // be over.
        Patience { tenure: max, follower: max + min..max + max, candidate: min..max }
    }
}
