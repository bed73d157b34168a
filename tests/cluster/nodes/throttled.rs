//! Disks that need seconds for each sync make the cluster slow, and never stop it. tests/sim/progress.rs has the
//! bounds.

use super::sick_nodes::{ask, cluster_command};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shim::Shim;
use std::fs;
use std::ops::Range;

struct Scene {
    cluster: Cluster,
    shim: Shim,
}

impl Scene {
    fn start(node_count: u64, settings: &[(&str, &str)]) -> Scene {
        let shim = Shim::new(&process::scratch_dir("throttled"), 1..=node_count);
        let mut env = shim.env("{id}").to_vec();
        env.extend(settings.iter().map(|(name, value)| (format!("HOLDFAST_METAD_{name}"), value.to_string())));
        Scene { cluster: Cluster::start_as(Shape { node_count, env, ..Shape::default() }), shim }
    }

    fn throttle_all(&self, ms: Range<u64>) {
        self.cluster.ids().into_iter().for_each(|id| self.shim.stall_syncs(id, ms.clone()));
    }

    fn term(&self) -> u64 {
        self.cluster.status(self.cluster.leader()).expect("the leader answers").term
    }
}

#[test]
fn a_slow_cluster_keeps_its_leader_and_the_work_of_owners_and_names_its_disks() {
    let scene = Scene::start(3, &[]);
    let cluster = &scene.cluster;
    let volume = cluster.format("v");
    let owner = Mount::start_with(&volume, &["--writeback"]);
    let other = Mount::start(&volume);
    fs::create_dir(owner.path("d")).unwrap();
    let create = |number: u32| fs::create_dir(owner.path(&format!("d/{number}"))).unwrap();
    (0..50).for_each(create);

    scene.throttle_all(3_500..5_000);

    (50..52).for_each(create);
    assert_eq!(fs::read_dir(other.path("d")).unwrap().count(), 52);
    let line = "node 2 has a slow disk, which needs";
    wait_for("the status", || cluster_command(cluster, "status", &[]).stdout.contains(line).then_some(()));
    wait_for("the dashboard", || ask(cluster, 1, "/status.json").contains(line).then_some(()));
    assert!(!ask(cluster, 2, "/metrics").contains("\nholdfast_metad_disk_sync_seconds 0"));
    for log in cluster.ids().into_iter().map(|id| cluster.node(id).log()) {
        assert!(!log.contains("gives up leadership") && !log.contains("did not return a directory"), "{log}");
    }
    scene.throttle_all(0..0);
}

/// Each commit takes longer than an owner may trust an answer.
#[test]
fn an_owner_goes_on_after_a_slow_fsync_and_still_returns_its_directories() {
    let scene = Scene::start(1, &[]);
    let volume = scene.cluster.format("v");
    let owner = Mount::start_with(&volume, &["--writeback"]);
    let other = Mount::start(&volume);
    let create = |path: &str| fs::create_dir(owner.path(path)).unwrap();
    ["kept", "kept/1", "recalled", "recalled/1"].into_iter().for_each(create);
    let kept = fs::File::open(owner.path("kept")).unwrap();
    kept.sync_all().unwrap();

    scene.throttle_all(2_000..2_001);

    create("recalled/2");
    create("kept/2");
    kept.sync_all().unwrap();
    create("kept/3");
    assert_eq!(fs::read_dir(other.path("recalled")).unwrap().count(), 2);
    assert!(owner.path("kept/3").is_dir());
    create("kept/4");

    scene.throttle_all(0..0);
    kept.sync_all().unwrap();
    assert_eq!(fs::read_dir(other.path("kept")).unwrap().count(), 4);
}

#[test]
fn a_slow_voter_elects_a_leader_and_stays_healthy() {
    let scene = Scene::start(3, &[]);
    let cluster = &scene.cluster;
    let mount = Mount::start(&cluster.format("v"));
    let leader = cluster.leader();
    let slow = leader % 3 + 1;
    let term = scene.term();

    scene.shim.stall_syncs(slow, 2_400..2_600);
    cluster.kill(leader);

    wait_for("a leader", || {
        assert_eq!(ask(cluster, slow, "/health"), "healthy\n");
        cluster.leader_now()
    });
    fs::create_dir(mount.path("after")).unwrap();
    assert!(scene.term() <= term + 3, "from term {term} to {}", scene.term());
    scene.throttle_all(0..0);
}

#[test]
fn a_command_waits_for_a_sync_that_is_longer_than_its_timeout_and_its_retries_cost_nothing() {
    let scene = Scene::start(1, &[]);
    let cluster = &scene.cluster;
    let volume = cluster.format("v");
    let last_log = || cluster.status(1).expect("the node answers").last_log;
    let before = last_log();

    scene.throttle_all(11_000..11_001);

    cluster.holdfast(&["config", &volume, "--inodes", "1000"]).ok("config");
    assert_eq!(last_log(), before + 1);
    scene.throttle_all(0..0);
}

#[test]
fn a_new_file_of_the_log_does_not_hold_up_a_slow_leader() {
    let scene = Scene::start(3, &[("CHECKPOINT_LOG_MIB", "1")]);
    let mount = Mount::start(&scene.cluster.format("v"));
    let leader = scene.cluster.leader();

    // Less than a hung disk, also with the further syncs for a new file.
    scene.shim.stall_syncs(leader, 600..610);

    let files_count = || fs::read_dir(scene.cluster.node(leader).data_dir().join("wal")).unwrap().count();
    let before = files_count();
    for number in (0..).take_while(|_| files_count() == before) {
        std::os::unix::fs::symlink("x".repeat(4_000), mount.path(&number.to_string())).unwrap();
    }
    fs::create_dir(mount.path("after")).unwrap();
    assert_eq!(scene.cluster.leader(), leader);
    scene.throttle_all(0..0);
}
