//! Nodes that lose their disk, or a part of it: each joins again as new and gets its state from the leader, while
//! clients go on. Its old votes and acknowledgements must not count.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::files::{copy_dir, files_below};
use holdfast_tests::mount::Mount;
use holdfast_tests::oracle::Load;
use holdfast_tests::process;
use std::path::{Path, PathBuf};

/// Checks the load on its own mount and on a new one. The states of all nodes must be equal.
fn verify(cluster: &Cluster, meta: &str, mount: &Mount, load: Load) {
    let evidence = load.stop();
    evidence.no_errors();
    evidence.verify(&mount.dir);
    evidence.verify(&Mount::start(meta).dir);
    cluster.wait_ready();
    cluster.wait_caught_up();
    cluster.verify();
}

#[test]
fn each_node_in_turn_loses_its_disk_and_comes_back_under_load() {
    let cluster = Cluster::start();
    let meta = cluster.format("wiped");
    let mount = Mount::start(&meta);
    let load = Load::start(&mount.dir, 3);
    load.wait_progress(40);
    let founded = cluster.status(1).expect("status").cluster;
    for id in cluster.ids() {
        cluster.kill(id);
        cluster.wipe(id);
        load.wait_progress(20);
        cluster.bring_back(&[id]);
        load.wait_progress(20);
        assert_eq!(cluster.status(id).expect("status").cluster, founded, "node {id}");
    }
    // The unit file still has --init, which must not create a second cluster.
    assert!(cluster.node(1).log().contains("there is a cluster already"), "{}", cluster.node(1).log());
    verify(&cluster, &meta, &mount, load);
}

/// Damages the log of a stopped follower. The node must log `says`, and join again as new.
fn damages_a_log(damage: fn(&Path), says: &str) {
    let cluster = Cluster::start();
    let meta = cluster.format("damage");
    let mount = Mount::start(&meta);
    let load = Load::start(&mount.dir, 3);
    load.wait_progress(80);
    let victim = cluster.follower();
    let wal = cluster.node(victim).data_dir().join("wal");
    wait_marked(&wal);
    cluster.kill(victim);
    damage(&largest_file(&wal));
    cluster.start_node(victim);
    cluster.wait_ready();
    load.wait_progress(20);
    let log = cluster.node(victim).log();
    assert!(log.lines().any(|line| line.contains("ERROR") && line.contains(says)), "{log}");
    assert!(cluster.node(victim).data_dir().join("damaged-1/wal").is_dir(), "the damaged log must be kept");
    // It must be able to lead like any other node.
    cluster.wait_caught_up();
    cluster.holdfast(&["cluster", "transfer-leader", &meta, "--to", &victim.to_string()]).ok("transfer-leader");
    verify(&cluster, &meta, &mount, load);
}

#[test]
fn a_node_whose_log_is_damaged_in_the_middle_says_so_and_rejoins_as_new() {
    damages_a_log(flip_in_the_middle, "is damaged");
}

#[test]
fn a_node_whose_log_lost_its_durable_end_says_so_and_rejoins_as_new() {
    damages_a_log(cut_in_the_middle, "the end of the raft log");
}

#[test]
fn a_follower_that_lost_its_last_entries_unnoticed_is_fed_again_by_the_same_leader() {
    let cluster = Cluster::start();
    let meta = cluster.format("reverted");
    let mount = Mount::start(&meta);
    let load = Load::start(&mount.dir, 3);
    load.wait_progress(80);
    let leader = cluster.leader();
    let victim = leader % 3 + 1;
    cluster.kill(victim);
    let wal = cluster.node(victim).data_dir().join("wal");
    cut_in_the_middle(&largest_file(&wal));
    // Without this file, the node cannot notice the loss.
    std::fs::remove_file(wal.with_extension("mark")).unwrap();
    cluster.bring_back(&[victim]);
    load.wait_progress(20);
    assert!(cluster.is_running(leader), "{}", cluster.node(leader).log());
    verify(&cluster, &meta, &mount, load);
}

#[test]
fn a_log_or_an_identity_that_is_gone_while_the_rest_is_there_counts_as_lost() {
    let cluster = Cluster::start();
    cluster.format("gone");
    let victim = cluster.follower();
    let data = cluster.node(victim).data_dir();
    for (lost, said) in [("wal", "joins again as new"), ("IDENTITY", "a log without an identity")] {
        cluster.terminate(victim);
        std::fs::rename(data.join(lost), data.with_extension(lost)).unwrap();
        cluster.bring_back(&[victim]);
        let log = cluster.node(victim).log();
        assert!(log.contains(said), "{said}: {log}");
    }
}

#[test]
fn an_old_disk_put_back_after_the_node_came_back_on_another_is_refused() {
    let cluster = Cluster::start();
    let meta = cluster.format("old-disk");
    let mount = Mount::start(&meta);
    std::fs::write(mount.path("before"), b"x").unwrap();
    let victim = cluster.follower();
    cluster.kill(victim);
    let data = cluster.node(victim).data_dir();
    let old = data.with_extension("old");
    std::fs::rename(&data, &old).unwrap();
    cluster.start_node(victim);
    cluster.wait_ready();
    std::fs::write(mount.path("after"), b"y").unwrap();
    cluster.kill(victim);
    cluster.wipe(victim);
    copy_dir(&old, &data);
    cluster.start_node(victim);
    process::wait_for("the old disk to be refused", || (!cluster.is_running(victim)).then_some(()));
    let log = cluster.node(victim).log();
    assert!(log.lines().last().is_some_and(|line| line.contains("has replaced this one")), "{log}");
    // The cluster must go on without it.
    std::fs::write(mount.path("later"), b"z").unwrap();
    assert_eq!(cluster.terminate(victim), Some(1));
}

fn largest_file(dir: &Path) -> PathBuf {
    let size = |path: &PathBuf| std::fs::metadata(path).map(|found| found.len()).unwrap_or_default();
    files_below(dir).into_iter().max_by_key(size).expect("the log has a file")
}

/// Waits until the node's mark covers its whole log so far: the mark has changed twice.
fn wait_marked(wal: &Path) {
    let mark = || std::fs::read(wal.with_extension("mark")).unwrap_or_default();
    for _ in 0..2 {
        let before = mark();
        process::wait_for("the mark to move", || (mark() != before).then_some(()));
    }
}

/// Half of the length in use. The preallocated tail is zeros.
fn middle_of(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|&byte| byte != 0).expect("a file with content") / 2
}

fn flip_in_the_middle(path: &Path) {
    let mut bytes = std::fs::read(path).unwrap();
    let middle = middle_of(&bytes);
    bytes[middle] ^= 0x40;
    std::fs::write(path, bytes).unwrap();
}

/// Cuts the file, like a filesystem that lost the file's newest size.
fn cut_in_the_middle(path: &Path) {
    let bytes = std::fs::read(path).unwrap();
    std::fs::write(path, &bytes[..middle_of(&bytes)]).unwrap();
}
