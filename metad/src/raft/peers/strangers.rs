//! Peers that refuse this node, or that this node refuses, for a reason that an operator must remove: a wrong
//! certificate, or the data of another cluster. The log and `/ready` name them.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Peers are called several times in this time. A reason that nobody has repeated since is over.
const MEMORY: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct Strangers {
    told: Mutex<BTreeMap<u64, (Instant, String)>>,
}

impl Strangers {
    /// `why` continues a sentence that begins with the peer's name.
    pub fn note(&self, peer: u64, why: String, now: Instant) {
        self.told.lock().insert(peer, (now, why));
    }

    /// One reason, with the peers that have it. None: nobody was refused lately.
    pub(crate) fn lately(&self, now: Instant) -> Option<String> {
        let told = self.told.lock();
        let mut fresh = told.iter().filter(|(_, (at, _))| now.saturating_duration_since(*at) < MEMORY);
        let (first, (_, why)) = fresh.next()?;
        let others: String = fresh.filter(|(_, (_, other))| other == why).map(|(id, _)| format!(", {id}")).collect();
        let nodes = if others.is_empty() { "node" } else { "each of nodes" };
        Some(format!("{nodes} {first}{others} {why}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_with_the_same_reason_are_named_together_until_it_is_over() {
        let (strangers, start) = (Strangers::default(), Instant::now());
        assert_eq!(strangers.lately(start), None);
        strangers.note(2, "is wrong".to_owned(), start);
        assert_eq!(strangers.lately(start).as_deref(), Some("node 2 is wrong"));
        strangers.note(3, "is wrong".to_owned(), start + MEMORY / 2);
        assert_eq!(strangers.lately(start).as_deref(), Some("each of nodes 2, 3 is wrong"));
        assert_eq!(strangers.lately(start + MEMORY).as_deref(), Some("node 3 is wrong"));
        assert_eq!(strangers.lately(start + 2 * MEMORY), None);
    }
}
