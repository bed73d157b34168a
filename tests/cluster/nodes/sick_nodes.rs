//! A node that is alive but cannot do its work gives up leadership, and everybody names it with the cause. If the fault
//! hits all nodes, nobody steps back.

use holdfast_proto::pb;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::net::Rule;
use holdfast_tests::oracle::Load;
use holdfast_tests::process::{self, Ended, wait_for};
use holdfast_tests::tracer::Tracer;
use std::process::Command;
use std::time::Duration;

fn start_with_stall_max(seconds: u64) -> Cluster {
    let env = vec![("HOLDFAST_METAD_DISK_STALL_MAX_S".to_owned(), seconds.to_string())];
    Cluster::start_as(Shape { env, ..Shape::default() })
}

/// The node's syncs hang until the result is dropped. A device that really hangs would also stop other tests, in mkfs
/// and sync. jepsen has that fault.
fn hang_syncs(cluster: &Cluster, id: u64) -> Tracer {
    Tracer::attach(cluster.pid(id).expect("the node runs"), "fdatasync,fsync:delay_enter=600s")
}

/// GETs a path from the admin port, in the node's network namespace. Empty if the node does not answer.
pub fn ask(cluster: &Cluster, id: u64, path: &str) -> String {
    let mut curl = Command::new("nsenter");
    curl.arg(format!("--net=/proc/{}/ns/net", cluster.pid(id).expect("the node runs")));
    curl.args(["curl", "--silent", "--noproxy", "*", "--max-time", "20"]);
    curl.arg(format!("http://127.0.0.1:{}{path}", cluster.node(id).admin_port));
    process::run(curl).stdout
}

pub fn cluster_command(cluster: &Cluster, command: &str, flags: &[&str]) -> Ended {
    cluster.holdfast(&[&["cluster", command, &cluster.meta("")], flags].concat())
}

/// Waits until the node itself, and the status, the dashboard and the metrics of another node name the cause.
fn wait_until_named(cluster: &Cluster, sick: u64, code: &str, words: &str) {
    let other = sick % 3 + 1;
    let line = format!("node {sick} is sick: {words}");
    let series = format!("holdfast_metad_member_sick{{member=\"{sick}\",cause=\"{code}\"}} 1");
    wait_for("another node's metrics", || ask(cluster, other, "/metrics").contains(&series).then_some(()));
    wait_for("/ready", || ask(cluster, sick, "/ready").contains(&format!("not ready: {words}")).then_some(()));
    wait_for("the status", || cluster_command(cluster, "status", &[]).stdout.contains(&line).then_some(()));
    wait_for("the dashboard", || ask(cluster, other, "/status.json").contains(&line).then_some(()));
}

fn wait_for_other_leader(cluster: &Cluster, sick: u64) {
    let leads = |id: u64| ask(cluster, id, "/metrics").contains("\nholdfast_metad_is_leader 1");
    let follows = |id: u64| ask(cluster, id, "/metrics").contains("\nholdfast_metad_is_leader 0");
    let others = || cluster.ids().into_iter().filter(|id| *id != sick);
    wait_for("another leader", || (others().any(leads) && follows(sick)).then_some(()));
}

/// Runs clients while `fault` makes the leader sick, and until the cluster has recovered from it.
fn leader_is_replaced<T>(cluster: &Cluster, code: &str, words: &str, fault: impl FnOnce(u64) -> T) {
    let mount = Mount::start(&cluster.format("v"));
    let load = Load::start(&mount.dir, 1);
    load.wait_progress(5);
    let sick = cluster.leader();

    let fault = fault(sick);

    wait_for_other_leader(cluster, sick);
    load.wait_progress(5);
    wait_until_named(cluster, sick, code, words);
    cluster_command(cluster, "wait", &["--timeout", "0"]).refused(1, &format!("node {sick} is sick"));
    drop(fault);
    cluster_command(cluster, "wait", &["--timeout", "50"]).ok("cluster wait");
    let evidence = load.stop();
    evidence.no_errors();
    evidence.verify(&mount.dir);
}

#[test]
fn a_leader_whose_disk_takes_no_writes_is_replaced_and_named() {
    let cluster = start_with_stall_max(3600);
    leader_is_replaced(&cluster, "disk-writes-hang", "writes to its disk hang", |sick| {
        let hung = hang_syncs(&cluster, sick);
        let lags = |status: &pb::NodeStatus| status.synced.is_some_and(|synced| synced + 10 < status.last_log);
        let is_noticed = |status: &pb::NodeStatus| lags(status) || !status.ready;
        wait_for("entries that are not synced", || cluster.status(sick).ok().filter(is_noticed));
        assert_eq!(cluster_command(&cluster, "wait", &["--timeout", "0"]).code, Some(1));
        hung
    });
}

#[test]
fn a_leader_whose_threads_are_blocked_is_replaced_and_named() {
    let env = vec![("HOLDFAST_METAD_RPC_THREADS".to_owned(), "1".to_owned())];
    let cluster = Cluster::start_as(Shape { env, ..Shape::without_sync() });
    leader_is_replaced(&cluster, "threads-blocked", "its threads are blocked", |sick| {
        Tracer::block_threads(cluster.pid(sick).expect("the leader runs"), "rpc")
    });
}

#[test]
fn a_leader_whose_link_loses_large_packets_is_replaced_and_named() {
    struct SmallMtu<'a>(&'a Cluster);
    impl Drop for SmallMtu<'_> {
        fn drop(&mut self) {
            self.0.ids().into_iter().for_each(|id| self.0.net().heal(id));
        }
    }
    let cluster = Cluster::start_as(Shape { partitions: true, ..Shape::without_sync() });
    leader_is_replaced(&cluster, "large-packets-lost", "its network loses large packets", |sick| {
        let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != sick).collect();
        others.iter().for_each(|id| cluster.net().apply(*id, &[Rule::DropLargeFrom(vec![sick])]));
        cluster.net().apply(sick, &[Rule::DropLargeFrom(others)]);
        SmallMtu(&cluster)
    });
}

#[test]
fn an_idle_follower_whose_disk_hangs_exits_and_the_others_remember_why() {
    let cluster = start_with_stall_max(1);
    let sick = cluster.follower();

    let hung = hang_syncs(&cluster, sick);

    let stops = || cluster.node(sick).log().contains("metad: stopped: the other nodes go on without this one");
    wait_for("the node to stop", || stops().then_some(()));
    drop(hung);
    assert_eq!(cluster.wait_ended(sick), Some(1));
    let status = cluster_command(&cluster, "status", &[]).stdout;
    assert!(status.contains(&format!("node {sick} is sick: writes to its disk hang")), "{status}");
    cluster.bring_back(&[sick]);
    cluster_command(&cluster, "wait", &["--timeout", "50"]).ok("cluster wait");
}

#[test]
fn a_stall_of_all_disks_ends_no_process_and_no_leadership() {
    const STALL_MAX_S: u64 = 3;
    let cluster = start_with_stall_max(STALL_MAX_S);

    let hung: Vec<_> = cluster.ids().into_iter().map(|id| hang_syncs(&cluster, id)).collect();

    for id in cluster.ids() {
        wait_for("the node to notice", || ask(&cluster, id, "/ready").contains("its disk hang").then_some(()));
    }
    std::thread::sleep(Duration::from_secs(STALL_MAX_S + 1));
    for id in cluster.ids() {
        assert_eq!(ask(&cluster, id, "/health"), "healthy\n", "a restart would not help node {id}");
        assert!(!cluster.node(id).log().contains("gives up leadership"), "{}", cluster.node(id).log());
    }
    drop(hung);
    cluster.wait_ready();
    assert_eq!(cluster.running(), cluster.ids());
}

#[test]
fn no_node_may_be_stopped_while_two_followers_cannot_reach_each_other() {
    let cluster = Cluster::start_as(Shape { partitions: true, ..Shape::without_sync() });
    let leader = cluster.leader();
    let followers: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != leader).collect();

    cluster.net().apply(followers[0], &Rule::apart_from(&followers[1..]));

    let said = || cluster_command(&cluster, "wait", &["--timeout", "0"]).stderr;
    wait_for("the cut link to be named", || said().contains("cannot reach node").then_some(()));
    let doctor = || cluster.holdfast(&["doctor", &cluster.meta("")]).stdout;
    wait_for("doctor to name it", || doctor().contains("cannot reach node").then_some(()));
    cluster.net().heal(followers[0]);
    cluster_command(&cluster, "wait", &["--timeout", "50"]).ok("cluster wait");
}

#[test]
fn hand_overs_stop_if_each_leader_in_turn_is_unreachable() {
    let cluster = Cluster::start_as(Shape { partitions: true, ..Shape::without_sync() });
    let has_stopped = |id: u64| cluster.node(id).log().contains("leadership keeps coming back");
    let leads = |id: u64| ask(&cluster, id, "/metrics").contains("\nholdfast_metad_is_leader 1");

    wait_for("a leader that stops handing over", || {
        let leader = cluster.leader();
        cluster.net().apply(leader, &[Rule::ClosePort(cluster.node(leader).port)]);
        wait_for("the leader to decide", || (has_stopped(leader) || !leads(leader)).then_some(()));
        let keeps_lead = has_stopped(leader) && leads(leader);
        cluster.net().heal(leader);
        keeps_lead.then_some(())
    });

    cluster_command(&cluster, "wait", &["--timeout", "50"]).ok("cluster wait");
}
