//! Two of three nodes are lost for good. `--recover` makes the third one a new cluster with all its data, and it grows
//! again.

use crate::history::backup::{back_up, has_text, write_text};
use crate::history::restore::status;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, Ended};
use std::fs;

fn recover(cluster: &Cluster, id: u64, more: &[&str]) -> Ended {
    let mut command = cluster.command(id);
    command.arg("--recover").args(more);
    process::run(command)
}

#[test]
fn one_node_that_is_left_becomes_a_cluster_of_three_again() {
    let cluster = Cluster::start();
    let meta = cluster.format("left");
    let mount = Mount::start(&meta);
    for number in 0..50 {
        fs::write(mount.path(&format!("f{number}")), format!("content {number}")).expect("writes");
    }
    drop(mount);
    cluster.wait_caught_up();
    recover(&cluster, 1, &["--yes"]).refused(1, "in use by another metad");
    cluster.ids().into_iter().for_each(|id| cluster.kill(id));
    cluster.wipe(2);

    let said = recover(&cluster, 1, &[]).ok("metad --recover without --yes").stdout;
    assert!(said.contains("The last change") && said.contains("Nothing was changed"), "{said}");
    recover(&cluster, 2, &["--yes"]).refused(2, "nothing of a cluster");
    recover(&cluster, 1, &["--yes"]).ok("recovery");

    cluster.start_node(1);
    process::wait_for("the node to lead alone", || cluster.leader_now().filter(|leader| *leader == 1));
    // A node of the old cluster must not join the new one, and mounts must not follow it.
    cluster.start_node(3);
    cluster.start_node(2);
    let voters = || {
        let members = cluster.members()?;
        Some(members.iter().filter(|member| member.voter).map(|member| member.id).collect::<Vec<_>>())
    };
    process::wait_for("the blank node to vote", || voters().filter(|voters| *voters == [1, 2]));
    assert!(!cluster.status(3).is_ok_and(|status| status.ready), "a node of the old cluster takes part");
    cluster.kill(3);
    cluster.wipe(3);
    cluster.start_node(3);
    cluster.wait_voters();

    let mount = Mount::start(&meta);
    for number in 0..50 {
        let content = fs::read_to_string(mount.path(&format!("f{number}"))).expect("reads");
        assert_eq!(content, format!("content {number}"));
    }
    fs::write(mount.path("after"), "more").expect("writes");
    cluster.kill(cluster.leader());
    assert_eq!(fs::read(mount.path("after")).expect("reads"), b"more");
}

#[test]
fn the_recovery_of_a_node_that_lagged_leaves_a_newer_backup_whole_and_names_it() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let meta = cluster.format("photos");
    let write = |name: &str, text: &str| {
        let mount = Mount::start(&meta);
        write_text(&mount, name, text);
        mount.umount_when_idle();
    };
    write("known", "known");
    cluster.wait_caught_up();
    cluster.kill(3);
    write("precious", "first");
    let time = back_up(&cluster);
    for id in [1, 2] {
        cluster.kill(id);
        cluster.wipe(id);
    }

    let said = recover(&cluster, 3, &["--yes"]).ok("recovery").stdout;
    let list = said.lines().find_map(|line| line.strip_prefix("  holdfast backup photos ")).expect("a command");
    let list: Vec<&str> = ["backup", &meta].into_iter().chain(list.split(' ')).collect();
    assert!(cluster.holdfast(&list).ok("a list without a cluster").stdout.contains(&time));
    cluster.start_node(3);
    process::wait_for("the node to lead alone", || cluster.leader_now());
    cluster.start_node(2);
    process::wait_for("a second member", || cluster.status(2).ok().filter(|status| status.ready));
    cluster.start_node(1);
    cluster.wait_voters();
    assert!(status(&cluster)["backed_up"].is_null());

    // The same length gives the same object name in a session of the same number.
    write("known", "other");
    let warned = cluster.holdfast(&["fsck", &meta]).ok("fsck").stderr;
    assert!(warned.contains("a backup is newer") && warned.contains(&format!("--at {time}")), "{warned}");
    cluster.holdfast(&["backup", &meta, "--keep", "1"]).ok("backup");
    cluster.holdfast(&["gc", &meta, "--delete"]).ok("gc");
    cluster.holdfast(&["restore", &meta, "--as", "newer", "--at", &time]).ok("restore");
    let newer = Mount::start(&cluster.meta("newer"));
    assert!(has_text(&newer, "precious", "first") && has_text(&newer, "known", "known"));
}
