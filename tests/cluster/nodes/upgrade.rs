//! Upgrades: today's node must go on with the data that older versions have written. See tests/fixtures.

use holdfast_proto::pb;
use holdfast_proto::pb::upkeep_client::UpkeepClient;
use holdfast_proto::version::{self, FLOOR, levels};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::{admin, grpc_raw, process, shared};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Bucket of the old volume, as its settings name it.
const STORE: &str = "/tmp/holdfast-version-1";

#[test]
fn a_state_from_before_sessions_had_keys_is_taken_over() {
    let env = vec![("HOLDFAST_METAD_SESSION_LEASE_S".to_owned(), "5".to_owned())];
    let mut cluster = Cluster::prepare(Shape { node_count: 1, env, ..Shape::default() });
    // The old cluster knows its node by this port.
    cluster.nodes[0].port = 9471;
    let node = cluster.node(1).dir.clone();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/version-1.tar.gz");
    let unpack = |dir: &Path, what: &str| {
        fs::create_dir_all(dir).expect("directory");
        let unpacked = Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(dir).arg(what).status();
        assert!(unpacked.expect("tar").success());
    };
    unpack(&node, "data");
    unpack(Path::new(STORE), "bucket");

    cluster.start_node(1);
    cluster.wait_ready();
    let meta = cluster.meta("old");
    let mount = Mount::start(&meta);
    let read = |name: &str| fs::read_to_string(mount.path(name)).expect("reads");
    assert_eq!([read("a/b/file"), read("c/link"), read("sym")], ["written by version 1\n"; 3]);
    // These files were only in the log, in operations from before sessions had keys.
    assert_eq!((read("a/late"), read("d/moved")), ("after the checkpoint\n".to_owned(), "x\n".to_owned()));

    // Inodes of that version do not know their directories until a repair. Names must still come and go.
    fs::hard_link(mount.path("c/link"), mount.path("d/third")).expect("links");
    fs::remove_file(mount.path("a/b/file")).expect("removes");
    let repaired = cluster.holdfast(&["fsck", &meta, "--repair"]);
    repaired.ok("repair");
    cluster.holdfast(&["fsck", &meta]).ok("sound");
    process::wait_for("the old session to end", || {
        let said = cluster.holdfast(&["status", &meta]).ok("status").stdout;
        (!said.contains("/tmp/fix/mnt")).then_some(())
    });
    drop(mount);
    let _ = fs::remove_dir_all(STORE);
}

/// A cluster as a release left it, with a volume that `tests/fixtures/README.md` describes.
struct Released {
    archive: &'static str,
    /// The addresses that its nodes know.
    first_port: u16,
    /// The directory of its objects, as the volume's settings name it.
    home: &'static str,
    pages_count: usize,
    level: u32,
}

const RELEASES: [Released; 10] = [
    Released {
        archive: "b71b13f.tar.xz",
        first_port: 24001,
        home: "/tmp/holdfast-released",
        pages_count: 1500,
        level: 0,
    },
    Released {
        archive: "04caa3e.tar.xz",
        first_port: 24011,
        home: "/tmp/holdfast-released-04caa3e",
        pages_count: 1500,
        level: 0,
    },
    Released {
        archive: "17c913e.tar.xz",
        first_port: 32701,
        home: "/tmp/holdfast-released-17c913e",
        pages_count: 1500,
        level: 1,
    },
    Released {
        archive: "afe836a.tar.xz",
        first_port: 32711,
        home: "/tmp/holdfast-released-afe836a",
        pages_count: 1500,
        level: 2,
    },
    Released {
        archive: "08538c42.tar.xz",
        first_port: 32721,
        home: "/tmp/holdfast-released-08538c42",
        pages_count: 1500,
        level: 3,
    },
    Released {
        archive: "3798df4a.tar.xz",
        first_port: 32731,
        home: "/tmp/holdfast-released-3798df4a",
        pages_count: 1500,
        level: 4,
    },
    Released {
        archive: "f8d23cc3.tar.xz",
        first_port: 32741,
        home: "/tmp/holdfast-released-f8d23cc3",
        pages_count: 1500,
        level: 5,
    },
    Released {
        archive: "bf1beaea.tar.xz",
        first_port: 32751,
        home: "/tmp/holdfast-released-bf1beaea",
        pages_count: 1500,
        level: 6,
    },
    Released {
        archive: "a9cecf5d.tar.xz",
        first_port: 32761,
        home: "/tmp/holdfast-released-a9cecf5d",
        pages_count: 1500,
        level: 7,
    },
    Released {
        archive: "9452e07d.tar.xz",
        first_port: 32691,
        home: "/tmp/holdfast-released-9452e07d",
        pages_count: 1500,
        level: 8,
    },
];

impl Released {
    fn unpack(&self, cluster: &mut Cluster) {
        let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(self.archive);
        let _ = fs::remove_dir_all(self.home);
        fs::create_dir_all(self.home).expect("directory");
        let unpacked = Command::new("tar").arg("-xJf").arg(&archive).args(["-C", self.home, "--strip=1"]).status();
        assert!(unpacked.expect("tar").success());
        for (node, port) in cluster.nodes.iter_mut().zip(self.first_port..) {
            node.port = port;
            let moved = Command::new("mv").arg(format!("{}/m{}", self.home, node.id)).arg(node.data_dir()).status();
            assert!(moved.expect("mv").success());
        }
    }
}

#[test]
fn a_cluster_from_before_version_0_1_opens_whole_and_is_raised() {
    open_and_raise(&RELEASES[0]);
}

#[test]
fn a_cluster_of_version_0_1_opens_whole_and_is_raised() {
    open_and_raise(&RELEASES[1]);
}

#[test]
fn a_cluster_of_version_0_2_opens_whole_and_is_raised() {
    open_and_raise(&RELEASES[2]);
}

#[test]
fn a_cluster_of_version_0_3_opens_whole_and_is_raised() {
    open_and_raise(&RELEASES[3]);
}

#[test]
fn a_cluster_of_version_0_4_opens_whole_and_is_raised() {
    open_and_raise(&RELEASES[4]);
}

#[test]
fn a_cluster_of_version_0_5_opens_whole_and_is_raised() {
    open_and_raise(&RELEASES[5]);
}

#[test]
fn a_cluster_of_version_0_6_opens_whole_and_is_raised() {
    open_and_raise(&RELEASES[6]);
}

#[test]
fn a_cluster_of_version_0_7_opens_whole_and_is_raised() {
    open_and_raise(&RELEASES[7]);
}

#[test]
fn a_cluster_of_version_0_8_opens_whole_and_is_raised() {
    open_and_raise(&RELEASES[8]);
    open_without_a_node(&RELEASES[8]);
}

#[test]
fn a_cluster_of_version_0_9_opens_whole_and_is_raised() {
    open_and_raise(&RELEASES[9]);
}

#[test]
fn a_command_of_an_administrator_before_the_last_release_is_refused() {
    let cluster = shared::cluster();
    let list_access = |level: u32| {
        let mut command = Command::new(process::bin("holdfast"));
        command.args(["access", "list", &cluster.meta("")]).env(holdfast_proto::faults::AS_RELEASED, level.to_string());
        process::run(command)
    };
    list_access(FLOOR).ok("the release before");
    list_access(FLOOR - 1).refused(1, "this client has version 0.8");
}

#[test]
fn a_client_before_the_last_release_is_refused_with_both_versions() {
    let cluster = shared::cluster();
    let addr = cluster.node(cluster.leader()).addr();
    let refusal = |newest_level| {
        let hello = Some(pb::Hello { newest_level, ..version::hello() });
        let taken = grpc_raw::send(&addr, vec![grpc_raw::frame(pb::ClientFrame { hello, ..Default::default() })]);
        taken.end.and_then(Result::err).map(|status| status.message().to_owned())
    };
    let ours = version::BUILD;
    let expected =
        format!("this client has version 0.8, and a node of {ours} serves 0.9 and later: upgrade the client");
    assert_eq!(refusal(FLOOR - 1), Some(expected));
    assert!(refusal(0).is_some_and(|why| why.contains("version 0.2 or older")));
    assert_eq!(refusal(FLOOR), None);

    // `destroy` and `restore` of 0.5 open no stream.
    let refusals = admin::runtime().block_on(async {
        let mut upkeep = UpkeepClient::connect(format!("http://{addr}")).await.expect("connects");
        let removal = upkeep.remove_volume(pb::RemoveVolumeOp { name: "other".into(), ..Default::default() }).await;
        let restore = upkeep.restore_volume(pb::RestoreVolumeOp::default()).await;
        [removal.map(drop), restore.map(drop)].map(|answer| answer.expect_err("refused"))
    });
    assert!(refusals.iter().all(|status| status.message().contains("version 0.5 or older")), "{refusals:?}");
}

/// The level rises only while all members answer.
fn open_without_a_node(release: &Released) {
    let mut cluster = Cluster::prepare(Shape::without_sync());
    release.unpack(&mut cluster);
    (1..=2).for_each(|id| cluster.start_node(id));
    assert_eq!(level(&cluster), release.level);
    let meta = cluster.meta("data");
    cluster.holdfast(&["status", &meta]).refused(1, "all nodes must be up, with version 0.9 or later");
    cluster.holdfast(&["cluster", "remove", &meta, "3", "--yes"]).ok("remove");
    check_files(&Mount::start(&meta), release.pages_count);
}

fn open_and_raise(release: &Released) {
    let mut cluster = Cluster::prepare(Shape::without_sync());
    release.unpack(&mut cluster);
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.wait_ready();
    let mount = Mount::start(&cluster.meta("data"));
    check_files(&mount, release.pages_count);
    assert_eq!(level(&cluster), FLOOR, "the release before can still be installed");
    match release.level {
        0 => {}
        1 => check_data_of_level_1(&cluster, &mount),
        _ => check_removed_file(&cluster, &mount),
    }
    raise(&cluster);
    check_newest_level(&cluster, &mount);
    drop(mount);
    let _ = fs::remove_dir_all(release.home);
}

fn level(cluster: &Cluster) -> u32 {
    process::wait_for("the leader's status", || cluster.status(cluster.leader_now()?).ok()).level
}

/// Starts the nodes again, without the hour for which they wait after an upgrade.
fn raise(cluster: &Cluster) {
    (1..=3).for_each(|id| cluster.kill(id));
    for id in 1..=3 {
        let mut command = cluster.command(id);
        command.env("HOLDFAST_METAD_UPGRADE_HOLD_S", "0");
        cluster.launch(id, command);
    }
    cluster.wait_ready();
    process::wait_for("the level to rise", || (level(cluster) == levels().newest).then_some(()));
}

fn check_data_of_level_1(cluster: &Cluster, mount: &Mount) {
    cluster.holdfast(&["untrash", &mount.path("removed").display().to_string()]).ok("untrash without notes");
    for file in ["removed/file", "snapshot/ann/file"] {
        assert_eq!(fs::read_to_string(mount.path(file)).expect("reads"), "kept\n");
    }
}

fn check_removed_file(cluster: &Cluster, mount: &Mount) {
    let other = Mount::start(&cluster.meta("data"));
    let script = format!("echo x >open; exec 7<open; rm {}; ln -L /dev/fd/7 again", other.path("open").display());
    crate::snapshots::tree_clones::bash(mount, &script).refused(1, "No such file");
    cluster.holdfast(&["untrash", &mount.path("removed").display().to_string()]).ok("untrash");
    assert_eq!(fs::read_to_string(mount.path("removed/file")).expect("reads"), "kept\n");
}

fn check_newest_level(cluster: &Cluster, mount: &Mount) {
    let meta = cluster.meta("data");
    cluster.holdfast(&["config", &meta, "--trash-days", "3650"]).ok("config");
    fs::create_dir_all(mount.path("home")).expect("makes");
    fs::hard_link(mount.path("before"), mount.path("home/link")).expect("links");
    fs::remove_file(mount.path("home/link")).expect("removes");
    let [home, third, link] = ["home", "third", "home/link"].map(|name| mount.path(name).display().to_string());
    cluster.holdfast(&["untrash", &link]).ok("untrash of a hard link");
    cluster.holdfast(&["clone", "--read-only", &home, &third]).ok("a snapshot");
    assert_eq!(fs::read(mount.path("third/link")).expect("reads"), b"before");
}

/// The last commits before the cluster was stopped: a database in one commit of many small pieces, then other files.
fn check_files(mount: &Mount, pages_count: usize) {
    let read = |name: &str| fs::read(mount.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
    assert_eq!((read("before"), read("later/file")), (b"before".to_vec(), b"later".to_vec()));
    assert!((0..20).all(|at| read(&format!("after-{at}")) == b"after"));
    let database = read("database");
    let written = database.chunks(4096).enumerate().filter(|(at, page)| {
        let is_written = page[0] != 0;
        assert!(!is_written || page.starts_with(format!("page {at:5}").as_bytes()), "page {at}");
        is_written
    });
    assert_eq!(written.count(), pages_count);
}
