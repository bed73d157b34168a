//! The feature levels at which other nodes can work. A node talks to no peer whose version does not know the cluster's
//! level: the two would make different states of the same log.

use holdfast_proto::pb::ProbeReply;
use holdfast_proto::version::{FLOOR, Levels, levels};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// An answer that is older says nothing about the version that runs now.
const FRESH: Duration = Duration::from_secs(10);

pub struct PeerLevels {
    started: Instant,
    known: Mutex<BTreeMap<u64, Known>>,
}

#[derive(Clone, Copy)]
struct Known {
    levels: Levels,
    since: Instant,
    heard: Instant,
}

impl Default for PeerLevels {
    fn default() -> PeerLevels {
        PeerLevels { started: Instant::now(), known: Mutex::default() }
    }
}

/// The levels that an answer names.
pub(crate) fn levels_in(reply: &ProbeReply) -> Levels {
    Levels { oldest: reply.oldest_level, newest: reply.newest_level }
}

impl PeerLevels {
    pub fn note(&self, node: u64, levels: Levels) {
        let now = Instant::now();
        let mut known = self.known.lock();
        let since = known.get(&node).filter(|known| known.levels == levels).map_or(now, |known| known.since);
        known.insert(node, Known { levels, since, heard: now });
    }

    /// None: the node has not said it, and may run a version that is too old.
    pub fn of(&self, node: u64) -> Option<Levels> {
        self.known.lock().get(&node).map(|known| known.levels)
    }

    /// The level to which the cluster may rise. `hold` is the time to go back to the release before. So it delays only
    /// the levels above the floor, below which no client works.
    pub(crate) fn usable(&self, others: impl Iterator<Item = u64> + Clone, hold: Duration) -> u32 {
        let at_once = self.held_by_all(others.clone(), Duration::ZERO).min(FLOOR);
        self.held_by_all(others, hold).max(at_once)
    }

    /// The newest level that this node and all `others` have known for as long as `hold`.
    fn held_by_all(&self, mut others: impl Iterator<Item = u64>, hold: Duration) -> u32 {
        let known = self.known.lock();
        let newest = |node: u64| {
            let known = known.get(&node).filter(|known| known.heard.elapsed() < FRESH)?;
            (known.since.elapsed() >= hold).then_some(known.levels.newest)
        };
        let own = if self.started.elapsed() >= hold { levels().newest } else { 0 };
        others.try_fold(own, |lowest, node| Some(lowest.min(newest(node)?))).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_floor_counts_at_once_and_a_newer_level_after_the_hold_if_all_still_answer() {
        let (peers, hold) = (PeerLevels::default(), Duration::from_secs(60));
        let common = || peers.usable([2, 3].into_iter(), hold);
        let older = Levels { oldest: 0, newest: FLOOR - 1 };
        for second in 0..200 {
            let upgraded = if second < 100 { older } else { levels() };
            peers.note(2, upgraded);
            peers.note(3, levels());
            let expected = match second {
                ..100 => older.newest,
                100..160 => FLOOR,
                160.. => levels().newest,
            };
            assert_eq!(common(), expected, "{second}");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        tokio::time::sleep(FRESH).await;
        assert_eq!((common(), peers.of(2), peers.of(4)), (0, Some(levels()), None));
    }
}
