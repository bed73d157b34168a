//! Tells a client of the leader when the voters change. So the client finds the cluster even after all nodes that it
//! was started with are gone. Tells a client that searches when there is a new leader, so that it need not poll.

use super::outbox::Outbox;
use crate::raft::node::RaftNode;
use holdfast_proto::pb::{Hello, Welcome};
use holdfast_proto::version::levels;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tonic::Status;

/// Less than a client waits for its welcome.
const LEVEL_WAIT_MAX: Duration = Duration::from_millis(800);
const LEVEL_POLL: Duration = Duration::from_millis(5);
const RISE_POLL: Duration = Duration::from_secs(1);

/// The first leader of a new cluster records the feature level just after its election. A client keeps the level of its
/// welcome, so that must not come earlier.
pub(super) async fn wait_for_level(node: &RaftNode) {
    let deadline = tokio::time::Instant::now() + LEVEL_WAIT_MAX;
    let is_pending = || !node.is_founded() && node.leadership().is_self && node.level() == 0;
    while is_pending() && tokio::time::Instant::now() < deadline {
        tokio::time::sleep(LEVEL_POLL).await;
    }
}

/// Sends the welcome of a stream, and again after each change of the voters, until the result is dropped.
pub(super) fn welcome(node: &Arc<RaftNode>, outbox: &Arc<Outbox>, hello: &Hello, mut welcome: Welcome) -> JoinSet<()> {
    let (mut changes, mut tasks) = (node.watch_members(), JoinSet::new());
    welcome.members = node.voter_addrs();
    outbox.welcome(welcome.clone());
    if welcome.announces_leader {
        tasks.spawn(announce_leader(node.clone(), outbox.clone(), welcome.leader));
        return tasks;
    }
    if welcome.is_leader && welcome.level < hello.newest_level.min(levels().newest) {
        tasks.spawn(announce_rise(node.clone(), outbox.clone(), welcome.level));
    }
    if !welcome.is_leader {
        return tasks;
    }
    let (node, outbox) = (node.clone(), outbox.clone());
    tasks.spawn(async move {
        while changes.changed().await.is_ok() {
            let members = node.voter_addrs();
            if members != welcome.members {
                welcome.members = members;
                outbox.welcome(welcome.clone());
            }
        }
    });
    tasks
}

/// Ends a stream without a session when the feature level has risen above that of its welcome. Services such as backup
/// jobs have such streams. The hub ends the others.
async fn announce_rise(node: Arc<RaftNode>, outbox: Arc<Outbox>, welcomed: u32) {
    loop {
        tokio::time::sleep(RISE_POLL).await;
        if outbox.session() != 0 {
            return;
        }
        if node.level() > welcomed {
            return outbox.close(Status::unavailable("the cluster's feature level has changed"));
        }
    }
}

/// Ends the stream when this node leads, or knows another leader than the one that it has `named`.
async fn announce_leader(node: Arc<RaftNode>, outbox: Arc<Outbox>, named: String) {
    let mut changes = node.watch_leader_changes();
    loop {
        let leader = node.leader_addr();
        if node.leadership().is_self || (!leader.is_empty() && leader != named) || !changes.changed().await {
            return outbox.close(Status::unavailable("there is a new leader"));
        }
    }
}
