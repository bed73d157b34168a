//! On the leader, sweeps what clones and removed snapshots have left, counts new quotas and missing totals, and
//! expires invitations, tokens and lapsed slots. It keeps no state of its own, so a new leader goes on where the last
//! one stopped.

use crate::raft::node::RaftNode;
use crate::rpc::requests::propose::Proposer;
use holdfast_proto::op::op_name;
use holdfast_rules::query::background;
use holdfast_rules::store::KvCommit;
use std::sync::Arc;
use std::time::Duration;

/// Pause when nothing is due.
const INTERVAL: Duration = Duration::from_secs(1);
/// Pause between two steps, so that requests of clients come first.
const PAUSE: Duration = Duration::from_millis(5);

/// Runs until the process ends.
pub async fn run(node: Arc<RaftNode>, proposer: Arc<Proposer>) {
    let mut wait = INTERVAL;
    loop {
        tokio::time::sleep(wait).await;
        wait = INTERVAL;
        if !node.leadership().is_self {
            continue;
        }
        let now = proposer.clock().now().into();
        let due = node.store().view(|view| background::chores(view, now));
        for op in due.inspect_err(|error| tracing::warn!(%error, "look for chores")).unwrap_or_default() {
            let name = op_name(&op);
            match proposer.propose_local(op).await {
                Ok(_) => wait = PAUSE,
                // The next round tries again, if this node still leads.
                Err(failure) => tracing::debug!(op = name, message = failure.message, "a chore is not done"),
            }
        }
    }
}
