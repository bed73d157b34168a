//! Holds appends back while this node has many that it has not applied. A log arrives much faster than it is applied.
//! openraft queues the work, and once that queue is full, its core answers nobody: no heartbeat, and no candidate.

use super::RaftNode;
use crate::raft::types::LogId;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use std::collections::VecDeque;

/// Many, because a commit may be waiting for a voter's log.
const VOTER_APPENDS_MAX: usize = 1024;
/// Few, because the leader concludes from a learner's log that it has caught up.
const LEARNER_APPENDS_MAX: usize = 4;
/// Length of openraft's queue. Heartbeats add to it too, when they commit entries.
pub(crate) const APPLY_QUEUE_MAX: u64 = 4 * VOTER_APPENDS_MAX as u64;

/// One for all append streams of a node, since a leader opens a new stream when it has waited too long.
#[derive(Default)]
pub struct Intake {
    /// For each recent append, what was committed when it came. The node gets that far without any further append.
    committed: Mutex<VecDeque<Option<LogId>>>,
}

impl Intake {
    /// Returns when the node has room for one more append, or Raft has stopped.
    pub(crate) async fn wait_for_room(&self, node: &RaftNode) {
        let mut metrics = node.metrics.clone();
        while !self.take_room(node) && metrics.changed().await.is_ok() {}
    }

    fn take_room(&self, node: &RaftNode) -> bool {
        let (committed, applied) = node.metrics(|metrics| (metrics.local_committed, metrics.last_applied));
        let mut recent = self.committed.lock();
        while recent.front().is_some_and(|oldest| *oldest <= applied) {
            recent.pop_front();
        }
        let has_room = recent.len() < LEARNER_APPENDS_MAX || (recent.len() < VOTER_APPENDS_MAX && node.votes(node.id));
        if has_room {
            recent.push_back(committed);
        }
        has_room
    }
}
