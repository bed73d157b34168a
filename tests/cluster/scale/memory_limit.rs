//! A node in a memory cgroup sizes itself by the limit, and warns before the kernel kills it.

use holdfast_tests::admin::http_get;
use holdfast_tests::cgroup::Cgroup;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::process::{self, wait_for};
use std::process::Command;

const MIB: usize = 1 << 20;
const TOO_SMALL: &str = "is too small for memory-mib";
const NEARLY_REACHED: &str = "the memory limit is nearly reached";

fn start_in(cgroup: &Cgroup, args: &[&str]) -> Cluster {
    let cluster = Cluster::prepare(Shape { node_count: 1, ..Shape::without_sync() });
    cluster.launch(1, cgroup.inside(cluster.command(1).args(args)));
    cluster.wait_ready();
    cluster
}

fn wait_logged(cluster: &Cluster, words: &str) {
    wait_for(words, || cluster.node(1).log().contains(words).then_some(()));
}

/// `name` is without "holdfast_metad_".
fn gauge(cluster: &Cluster, name: &str) -> Option<usize> {
    let name = format!("holdfast_metad_{name} ");
    http_get(cluster.node(1).admin_port, "/metrics").lines().find_map(|line| line.strip_prefix(&name)?.parse().ok())
}

#[test]
fn a_node_warns_of_a_limit_that_is_too_small_for_its_memory() {
    for (limit_mib, args, memory_mib) in [(256, &[][..], 256), (1024, &["--memory-mib", "2048"], 2048)] {
        let cgroup = Cgroup::new(limit_mib * MIB);
        let cluster = start_in(&cgroup, args);
        wait_logged(&cluster, &format!("limit of {limit_mib} MiB {TOO_SMALL} = {memory_mib},"));
    }
}

#[test]
fn a_node_sizes_itself_by_its_cgroup_and_warns_when_that_is_nearly_full() {
    const BALLAST_BYTES: usize = 300 * MIB;
    let cgroup = Cgroup::new(1024 * MIB);
    let cluster = start_in(&cgroup, &[]);
    wait_logged(&cluster, "memory_mib=768 limit_mib=1024");
    wait_for("the metric of the limit", || gauge(&cluster, "memory_limit_bytes").filter(|bytes| *bytes == 1024 * MIB));
    let log = cluster.node(1).log();
    assert!(!log.contains(TOO_SMALL) && !log.contains(NEARLY_REACHED), "{log}");

    // Another process of the cgroup takes memory, and an operator lowers the limit.
    let before = wait_for("the metric of the use", || gauge(&cluster, "memory_used_bytes"));
    let mut ballast = Command::new("python3");
    ballast.args(["-c", &format!("import signal; held = b'x' * {BALLAST_BYTES}; signal.pause()")]);
    let mut ballast = process::spawn(cgroup.inside(&ballast)).expect("starts");
    // A limit that follows an earlier sample has no room for the rest of the ballast, and the kernel kills it.
    let has_ballast = |bytes: &usize| *bytes > before + BALLAST_BYTES - 8 * MIB;
    wait_for("the ballast", || gauge(&cluster, "memory_used_bytes").filter(has_ballast));
    // The use may still fall by more than its distance from the warning, so the limit follows it.
    wait_for(NEARLY_REACHED, || {
        let used = gauge(&cluster, "memory_used_bytes").filter(|bytes| *bytes > BALLAST_BYTES)?;
        cgroup.set_limit(used + used / 10);
        cluster.node(1).log().contains(NEARLY_REACHED).then_some(())
    });
    ballast.kill().and(ballast.wait()).expect("ends");
}
