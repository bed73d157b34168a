//! A node says that it is ready only when it has what the cluster has committed. Rolling restarts rely on that.

use holdfast_proto::ROOT_INO;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::{admin, crowd, process};

/// Starts a node, and checks its state at the first moment at which it says that it is ready.
fn starts_unready(cluster: &Cluster, id: u64) {
    let committed = cluster.status(cluster.leader()).expect("a status").committed;
    cluster.start_node(id);
    process::wait_for("the node to answer", || cluster.status(id).ok());
    let is_ready = || admin::http_get(cluster.node(id).admin_port, "/ready").contains(" 200 ");
    process::wait_for("the node to be ready", || is_ready().then_some(()));
    let applied = cluster.status(id).expect("a status").applied;
    assert!(applied >= committed, "ready with {applied} of {committed} entries");
}

#[test]
fn a_node_that_was_away_or_has_lost_its_disk_is_ready_only_when_it_has_caught_up() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let (meta, away) = (cluster.format("v"), cluster.follower());
    cluster.kill(away);
    crowd::make(&meta, ROOT_INO, 0..6_000);
    starts_unready(&cluster, away);
    cluster.kill(away);
    cluster.wipe(away);
    starts_unready(&cluster, away);
}
