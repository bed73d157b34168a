//! Hand over: a leader that is unfit (fitness) gives leadership to the fit voter with the longest log.

use crate::fitness::Fitness;
use crate::raft::node::RaftNode;
use crate::raft::node::members::MemberView;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How often an unfit node looks whether it leads.
const INTERVAL: Duration = Duration::from_millis(500);
const DEADLINE: Duration = Duration::from_secs(1);
/// Pause after a failed transfer. Once a transfer has begun, the leader must ask a quorum before each read, so failed
/// ones should be rare.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Runs until the process ends.
pub async fn run(node: Arc<RaftNode>, fitness: Arc<Fitness>) {
    loop {
        let Some(reason) = fitness.unfit() else {
            fitness.became_unfit().await;
            continue;
        };
        let successor = node.member_view().and_then(|view| successor(&view, node.id, &fitness.fit_peers()));
        let pause = match successor {
            Some(to) => match node.transfer_leader(Some(to), DEADLINE).await {
                Ok(leader) => {
                    tracing::warn!(leader, reason, "this node has handed over leadership");
                    INTERVAL
                }
                Err(error) => {
                    tracing::warn!(to, reason, %error, "this node should not lead, but could not hand over");
                    RETRY_PAUSE
                }
            },
            None => INTERVAL,
        };
        tokio::time::sleep(pause).await;
    }
}

/// The fit voter with the longest log. None: there is none that answers.
fn successor(view: &MemberView, own_id: u64, fit: &BTreeSet<u64>) -> Option<u64> {
    let can_lead = |id: &&u64| **id != own_id && fit.contains(id) && view.answering.contains(id);
    view.voters.iter().filter(can_lead).max_by_key(|id| view.matched.get(id)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fit_voter_with_the_longest_log_takes_over() {
        let view = MemberView {
            voters: [1, 2, 3, 4, 5].into(),
            learners: [6].into(),
            answering: [1, 2, 3, 4, 6].into(),
            matched: [(2, 10), (3, 12), (4, 90), (5, 95), (6, 99)].into(),
            ..MemberView::default()
        };
        assert_eq!(successor(&view, 1, &[1, 2, 3, 5, 6].into()), Some(3));
        assert_eq!(successor(&view, 1, &[1, 5, 6].into()), None);
    }
}
