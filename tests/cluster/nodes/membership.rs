//! Changes of membership: growing and shrinking under load, refused changes, leaders that die meanwhile, and the start
//! of a new cluster.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::oracle::Load;
use holdfast_tests::process::{self, Ended};
use std::ffi::OsStr;
use std::process::Command;
use std::time::{Duration, Instant};

fn add(cluster: &Cluster, meta: &str, id: u64, more: &[&str]) -> Ended {
    let node = format!("{id}={}", cluster.node(id).addr());
    cluster.holdfast(&[&["cluster", "add", meta, &node], more].concat())
}

fn remove(cluster: &Cluster, meta: &str, id: u64) -> Ended {
    cluster.holdfast(&["cluster", "remove", meta, &id.to_string(), "--yes"])
}

fn voters(cluster: &Cluster) -> Option<Vec<u64>> {
    let status = cluster.status(cluster.leader_now()?).ok()?;
    Some(status.members.iter().filter(|member| member.voter).map(|member| member.id).collect())
}

fn wait_for_voters(cluster: &Cluster, wanted: &[u64]) {
    process::wait_for("the voters", || voters(cluster).filter(|voters| voters == wanted));
}

#[test]
fn a_cluster_grows_from_one_to_three_to_five_and_shrinks_to_others_under_load() {
    let cluster = Cluster::start_as(Shape { node_count: 5, founders: Some(1), ..Shape::default() });
    cluster.format("grow");
    // The client knows only node 1, which is removed later.
    let meta = format!("holdfast://{}/grow", cluster.node(1).addr());
    let mount = Mount::start(&meta);
    let load = Load::start(&mount.dir, 3);
    load.wait_progress(20);
    for id in 2..=5 {
        cluster.start_node(id);
        let said = add(&cluster, &meta, id, &[]).ok("cluster add").stdout;
        assert!(said.contains(&format!("node {id} votes")), "{said}");
        load.wait_progress(20);
    }
    wait_for_voters(&cluster, &[1, 2, 3, 4, 5]);
    cluster.wait_ready();
    // The removed nodes include the leader.
    let status = cluster.holdfast(&["cluster", "status", &meta, "--json"]).ok("status").stdout;
    assert!(status.contains("\"member\": \"voter\""), "{status}");
    for id in [1, 2, 5, 4] {
        let meta = format!("holdfast://{}/grow", cluster.node(3).addr());
        let said = remove(&cluster, &meta, id).ok("cluster remove").stdout;
        assert!(said.contains(&format!("node {id} is removed")), "{said}");
        load.wait_progress(20);
        cluster.kill(id);
        load.wait_progress(20);
    }
    wait_for_voters(&cluster, &[3]);
    let evidence = load.stop();
    evidence.no_errors();
    evidence.verify(&mount.dir);
    let cold = Mount::start(&format!("holdfast://{}/grow", cluster.node(3).addr()));
    evidence.verify(&cold.dir);
}

#[test]
fn the_first_node_of_a_grown_cluster_comes_back_without_its_disk_if_it_has_the_new_peers() {
    let cluster = Cluster::start_as(Shape { founders: Some(1), ..Shape::default() });
    let meta = cluster.format("grown");
    for id in [2, 3] {
        cluster.start_node(id);
        add(&cluster, &meta, id, &[]).ok("cluster add");
    }
    cluster.wait_voters();
    cluster.kill(1);
    cluster.wipe(1);
    let (node, mut metad) = (cluster.node(1), process::command("metad"));
    metad.args(["--id", "1", "--init", "--listen", &node.addr(), "--peers", &cluster.peers()]);
    metad.args(["--admin-listen", "127.0.0.1:0", "--data-dir"]).arg(node.data_dir());
    cluster.launch(1, metad);
    cluster.wait_ready();
    cluster.wait_voters();
    assert_eq!(node.log().matches("founded a new cluster").count(), 1);
}

#[test]
fn what_would_lose_the_quorum_or_is_no_node_is_refused() {
    let cluster = Cluster::start_as(Shape { node_count: 4, founders: Some(3), no_sync: true, ..Shape::default() });
    let meta = cluster.meta("any");
    let leader = cluster.leader();
    let (dead, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    remove(&cluster, &meta, 9).refused(1, "no node 9");
    cluster.holdfast(&["cluster", "remove", &meta, &dead.to_string()]).refused(2, "--yes");
    cluster.holdfast(&["cluster", "add", &meta, "4"]).refused(2, "ID=HOST:PORT");
    cluster.holdfast(&["cluster", "add", &meta, &format!("2={}", cluster.node(4).addr())]).refused(1, "already");
    cluster.holdfast(&["cluster", "add", &meta, &format!("4={}", cluster.node(2).addr())]).refused(1, "node 2");
    cluster.kill(dead);
    process::wait_for("the leader to miss it", || {
        let status = cluster.status(leader).ok()?;
        status.members.iter().any(|member| member.id == dead && !member.answers).then_some(())
    });
    remove(&cluster, &meta, other).refused(1, "quorum");
    assert_eq!(voters(&cluster), Some(vec![1, 2, 3]));
    // The dead node can be removed, and added again with an empty disk.
    remove(&cluster, &meta, dead).ok("remove the dead one");
    cluster.wipe(dead);
    cluster.start_node(dead);
    add(&cluster, &meta, dead, &["--json"]).ok("add it again");
    wait_for_voters(&cluster, &[1, 2, 3]);
    cluster.wait_ready();
}

#[test]
fn verify_leaves_out_a_removed_node_that_still_runs() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let meta = cluster.meta("any");
    let removed = cluster.follower();
    remove(&cluster, &meta, removed).ok("cluster remove");
    cluster.format("unknown-to-the-removed-node");

    let verified = cluster.holdfast(&["cluster", "verify", &meta, "--timeout", "40"]).ok("cluster verify");

    assert!(verified.stdout.contains("sound, and equal"), "{}", verified.stdout);
    cluster.kill(removed);
}

/// The command that starts node 2 on the machine of node 4.
fn replacement(cluster: &Cluster) -> Command {
    let model = cluster.command(4);
    let mut command = Command::new(model.get_program());
    for (key, value) in model.get_envs() {
        match value {
            Some(value) => command.env(key, value),
            None => command.env_remove(key),
        };
    }
    let mut last = OsStr::new("");
    for arg in model.get_args() {
        let peers = || [1, 3].map(|id| format!("{id}={}", cluster.node(id).addr())).join(",");
        match last.to_str() {
            Some("--id") => command.arg("2"),
            Some("--peers") => command.arg(format!("2={},{}", cluster.node(4).addr(), peers())),
            _ => command.arg(arg),
        };
        last = arg;
    }
    command
}

#[test]
fn a_lost_machine_is_replaced_under_its_id_while_the_others_still_have_its_old_address() {
    let cluster = Cluster::start_as(Shape { node_count: 4, founders: Some(3), ..Shape::default() });
    let meta = cluster.format("replaced");
    let mount = Mount::start(&meta);
    let load = Load::start(&mount.dir, 3);
    load.wait_progress(20);
    cluster.kill(2);
    remove(&cluster, &meta, 2).ok("remove the lost one");
    cluster.launch(4, replacement(&cluster));
    let new = format!("2={}", cluster.node(4).addr());
    cluster.holdfast(&["cluster", "add", &meta, &new]).ok("add the new one");
    wait_for_voters(&cluster, &[1, 2, 3]);
    // The old machine comes back. It must not take the place again.
    cluster.start_node(2);
    load.wait_progress(50);
    assert!(cluster.stops_within(2, Duration::from_secs(30)), "{}", cluster.node(2).log());
    // Now the cluster needs the new one's vote, and clients find a leader there as well.
    cluster.kill(1);
    load.wait_progress(50);
    cluster.start_node(1);
    process::wait_for("node 1 to be back", || cluster.status(1).ok().filter(|status| status.ready));
    cluster.kill(3);
    load.wait_progress(50);
    let evidence = load.stop();
    evidence.no_errors();
    evidence.verify(&mount.dir);
}

#[test]
fn the_next_leader_goes_on_with_a_growth_that_the_last_one_began() {
    let cluster = Cluster::start_as(Shape { node_count: 5, founders: Some(3), ..Shape::default() });
    let meta = cluster.format("handed-on");
    let mount = Mount::start(&meta);
    let load = Load::start(&mount.dir, 3);
    load.wait_progress(20);
    for id in [4, 5] {
        add(&cluster, &meta, id, &["--no-wait"]).ok("cluster add --no-wait");
    }
    cluster.start_node(4);
    let learns = |line: &str| line.contains("learner") && line.contains("node=4");
    let leader = cluster.leader();
    process::wait_for("the leader to begin", || cluster.node(leader).log().lines().any(learns).then_some(()));
    cluster.kill(leader);
    cluster.start_node(5);
    wait_for_voters(&cluster, &[1, 2, 3, 4, 5]);
    load.wait_progress(20);
    cluster.start_node(leader);
    cluster.wait_ready();
    let evidence = load.stop();
    evidence.no_errors();
    evidence.verify(&mount.dir);
}

#[test]
fn most_of_the_founders_must_be_there_before_a_cluster_is_founded() {
    let cluster = Cluster::prepare(Shape::without_sync());
    cluster.start_node(1);
    process::wait_for("node 1 to say what it waits for", || {
        cluster.node(1).log().contains("waits for most of the nodes").then_some(())
    });
    let status = process::wait_for("node 1 to answer", || cluster.status(1).ok());
    assert_eq!((status.cluster.as_str(), status.leader, status.ready), ("", 0, false));
    cluster.start_node(2);
    process::wait_for("two to be enough", || cluster.status(1).ok().filter(|status| status.ready));
    wait_for_voters(&cluster, &[1, 2]);
    cluster.start_node(3);
    wait_for_voters(&cluster, &[1, 2, 3]);
    cluster.wait_ready();
}

#[test]
fn a_node_whose_name_nobody_can_resolve_is_refused_at_once() {
    let cluster = Cluster::start_as(Shape { node_count: 1, no_sync: true, ..Shape::default() });
    let (started, meta) = (Instant::now(), cluster.meta(""));
    let said = cluster.holdfast(&["cluster", "add", &meta, "4=no-such-node.invalid:9400"]);
    said.refused(1, "node 1 cannot resolve no-such-node.invalid:9400");
    // Resolving the name may take three seconds. Without the check, `add` would wait ten minutes for the node.
    assert!(started.elapsed() < Duration::from_secs(30));
    assert_eq!(cluster.members().map(|members| members.len()), Some(1));
}
