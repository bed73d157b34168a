//! Follows who leads: logs changes and updates the gauges. When this node stops leading, it closes the streams of
//! sessions, so that idle clients renew their timeouts with the new leader too.

use crate::background::gauges::Gauges;
use crate::raft::node::RaftNode;
use crate::raft::node::changes::Leadership;
use crate::rpc::clients::push::Hub;
use std::sync::Arc;
use std::time::Duration;

/// Pace of the gauges, and of noticing a silent leader. A change of leader is noticed at once.
const GAUGES_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until Raft stops.
pub async fn run(node: Arc<RaftNode>, hub: Arc<Hub>, mut gauges: Gauges) {
    let mut changes = node.watch_leader_changes();
    let mut ticks = tokio::time::interval(GAUGES_INTERVAL);
    let mut known: Option<Leadership> = None;
    loop {
        let now = heard_leadership(&node);
        if known.is_none_or(|known| (known.leader, known.is_self) != (now.leader, now.is_self)) {
            leader_changed(&node, &hub, known, now);
        } else if now.is_self && known.is_some_and(|known| known.term != now.term) {
            // Another node may have led in between.
            hub.close_all("this node leads in a new term");
        }
        known = Some(now);
        tokio::select! {
            _ = ticks.tick() => gauges.set(),
            changed = changes.changed() => {
                if !changed {
                    return;
                }
            }
        }
    }
}

/// Who leads, if this node has heard from the leader lately. After a restart it remembers a leader, which may no longer
/// lead.
fn heard_leadership(node: &RaftNode) -> Leadership {
    let known = node.leadership();
    Leadership { leader: known.leader.filter(|_| known.is_self || node.hears_leader()), ..known }
}

fn leader_changed(node: &RaftNode, hub: &Hub, before: Option<Leadership>, now: Leadership) {
    metrics::counter!(crate::metrics::LEADER_CHANGES).increment(1);
    match now.leader {
        Some(_) if now.is_self => tracing::info!(term = now.term, "this node leads"),
        Some(leader) => tracing::info!(term = now.term, leader, "follows the leader"),
        None => tracing::info!(term = now.term, "no leader"),
    }
    if before.is_some_and(|before| before.is_self) && !now.is_self {
        hub.close_all(&format!("node {} no longer leads", node.id));
    }
}
