//! The addresses in META lead to two clusters. Clients and commands stay with the right one, and the tools say so.

use crate::nodes::growth::{alone, grow, only};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::{admin, process};
use std::fs;

/// The commands for operators fail and name the node, and clients find the volume.
fn is_passed_over(cluster: &Cluster, meta: &str, stranger: &str) {
    let said = format!("{stranger} belongs to another cluster");
    for command in [&["status"][..], &["wait", "--timeout", "0"], &["verify"], &["checkpoint"]] {
        let ended = cluster.holdfast(&[&["cluster", command[0], meta], &command[1..]].concat());
        assert!(ended.code == Some(1) && ended.stderr.contains(&said), "{command:?}: {}", ended.stderr);
    }
    let json = cluster.holdfast(&["cluster", "status", meta, "--json"]).stdout;
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    let nodes = json["nodes"].as_array().expect("nodes");
    assert_eq!(nodes.iter().filter(|node| node["role"] == "leader").count(), 1, "{json}");
    assert_eq!(nodes.iter().filter(|node| node["other_cluster"] == true).count(), 1, "{json}");
    assert_eq!(json["cluster"], cluster.status(2).expect("a status").cluster.as_str());
    for _ in 0..8 {
        cluster.holdfast(&["status", meta]).ok("a new client");
    }
}

#[test]
fn a_first_node_that_lost_its_disk_and_knows_no_peers_serves_nobody() {
    let (cluster, first) = alone(3);
    grow(&cluster);
    cluster.kill(1);
    cluster.wipe(1);
    cluster.start_node(1);
    let node = cluster.node(1);
    process::wait_for("the node to be called", || node.log().contains("a peer of another cluster").then_some(()));
    process::wait_for("a new leader", || [2, 3].into_iter().find(|id| cluster.status(*id).is_ok_and(|s| s.ready)));
    let ready = admin::http_get(node.admin_port, "/ready");
    assert!(ready.contains(" 503 ") && ready.contains("has created a second, empty cluster"), "{ready}");
    cluster.holdfast(&["cluster", "status", &first]).refused(1, "add the other nodes to its peers");
    // A client that knows only this node is not told to format.
    let dir = process::scratch_dir("never").to_string_lossy().into_owned();
    let said = cluster.holdfast(&["mount", &first, &dir, "--connect-timeout", "1"]).stderr;
    assert!(said.contains("second, empty cluster") && !said.contains("format"), "{said}");
    is_passed_over(&cluster, &cluster.meta("v"), &node.addr());

    cluster.kill(1);
    cluster.wipe(1);
    let mut metad = process::command("metad");
    metad.args(["--id", "1", "--init", "--no-sync", "--listen", &node.addr(), "--peers", &cluster.peers()]);
    metad.args(["--admin-listen", "off", "--data-dir"]).arg(node.data_dir());
    cluster.launch(1, metad);
    cluster.holdfast(&["cluster", "wait", &cluster.meta("v")]).ok("the advice mends it");
}

#[test]
fn a_working_cluster_at_one_address_of_meta_is_passed_over_by_clients_and_commands() {
    let ours = Cluster::start_as(Shape::without_sync());
    let other = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    ours.format("v");
    let stranger = other.node(1).addr();
    // Its node answers at one of two addresses, as ours does.
    let meta = format!("holdfast://{stranger},{}/v", ours.node(ours.follower()).addr());
    is_passed_over(&ours, &meta, &stranger);
    other.format("v");
    fs::write(Mount::start(&meta).path("f"), "ours").expect("writes");
    ours.holdfast(&["backup", &meta]).ok("backup");
    ours.holdfast(&["restore", &meta, "--as", "copy"]).ok("restore");
    assert_eq!(fs::read(Mount::start(&ours.meta("copy")).path("f")).expect("reads"), b"ours");
    assert_eq!(other.status(1).expect("a status").checkpoint, 0, "a command has used the other cluster");
}

#[test]
fn of_two_equal_clusters_none_is_taken() {
    let [(one, _), (other, _)] = [alone(1), alone(1)];
    let meta = only(&one, 1).replace("/v", &format!(",{}/v", other.node(1).addr()));
    one.holdfast(&["cluster", "status", &meta]).refused(1, "belongs to another cluster");
    let dir = process::scratch_dir("never").to_string_lossy().into_owned();
    let ended = one.holdfast(&["mount", &meta, &dir, "--connect-timeout", "2"]);
    assert!(ended.code == Some(1) && ended.stderr.contains("belongs to another cluster"), "{}", ended.stderr);
}
