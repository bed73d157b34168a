//! What was removed comes back as it was, whatever its names were, or `holdfast untrash` says what is missing.

use crate::migration::load::seen;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, Ended};
use holdfast_tests::shell;
use std::path::Path;
use std::process::Command;

/// One node, and a volume with a trash.
fn keeper(options: &[&str]) -> (Cluster, String, Mount) {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let meta = cluster.format("keeper");
    cluster.holdfast(&["config", &meta, "--trash-days", "1"]).ok("config");
    let mount = Mount::start_with(&meta, options);
    (cluster, meta, mount)
}

/// Runs a script in a directory, and returns what it prints.
pub fn shell(dir: &Path, script: &str) -> String {
    let mut bash = Command::new("bash");
    bash.args(shell::script("-euc", script)).current_dir(dir);
    process::run(bash).ok(script).stdout
}

fn on(mount: &Mount, command: &str, path: &str) -> Ended {
    let mut holdfast = process::command("holdfast");
    holdfast.arg(command).arg(mount.path(path));
    process::run(holdfast)
}

const LINKS: &str = r#"
    long=$(printf 'n%.0s' {1..254})
    mkdir -p store env/lib "env/${long}d"
    for at in 1 2 3; do echo $at >store/$at; ln store/$at env/lib/$at; done
    echo own >env/own; ln env/own env/own2; ln env/own env/lib/own3; ln -s own env/sym; ln -P env/sym env/lib/sym
    echo 1 >"env/${long}1"; echo 2 >"env/${long}2"; ln "env/${long}2" "env/${long}3"; ln store/1 "env/${long}d/$long"
    echo old >env/saved; rm env/saved; ln store/2 env/saved
"#;

fn every_name_comes_back(options: &[&str]) {
    let (_cluster, _, mount) = keeper(options);
    shell(&mount.dir, LINKS);
    let wanted = seen(&mount.dir);
    shell(&mount.dir, "rm -r env");
    assert_eq!(shell(&mount.dir, "stat -c %h store/*"), "1\n1\n1\n");
    on(&mount, "untrash", "env").ok("untrash beside the other names");
    assert_eq!(seen(&mount.dir), wanted);
    for order in [["env", "store"], ["store", "env"]] {
        ["env", "store"].iter().for_each(|dir| drop(on(&mount, "rmr", dir).ok("rmr")));
        order.iter().for_each(|dir| drop(on(&mount, "untrash", dir).ok("untrash")));
        assert_eq!(seen(&mount.dir), wanted);
    }
    shell(&mount.dir, "echo new >new; mv new env/lib/3; mv env/lib/3 new");
    on(&mount, "untrash", "env/lib/3").ok("untrash of a name that a rename has replaced");
    assert_eq!(shell(&mount.dir, "stat -c %h store/3; cat env/lib/3"), "2\n3\n");
}

#[test]
fn hard_links_and_long_names_come_back() {
    every_name_comes_back(&[]);
}

#[test]
fn hard_links_and_long_names_come_back_with_writeback() {
    every_name_comes_back(&["--writeback"]);
}

#[test]
fn what_cannot_come_back_is_named() {
    let (cluster, meta, mount) = keeper(&[]);
    shell(&mount.dir, "mkdir d; echo 1 >f; ln f d/link; echo 2 >d/kept; rm -r d f; rm .trash/*/*-f");
    on(&mount, "untrash", "d").refused(1, "d/link: it was a hard link of a file that is gone");
    assert_eq!(shell(&mount.dir, "ls d"), "kept\n");

    cluster.holdfast(&["config", &meta, "--capacity", "1MiB"]).ok("config");
    shell(&mount.dir, "mkdir -p full/sub; truncate -s 1020K full/sub/large; rm -r full; truncate -s 500K new");
    let is_evicted = || !shell(&mount.dir, "ls -R .trash").contains("large");
    holdfast_tests::process::wait_for("the eviction", || is_evicted().then_some(()));
    on(&mount, "untrash", "full").refused(1, "full/sub: it lacks what the trash did not keep");
    on(&mount, "untrash", "full/sub/large").refused(1, "it is not in the trash");
}

#[test]
fn a_directory_comes_back_with_its_quota() {
    let (cluster, meta, mount) = keeper(&[]);
    shell(&mount.dir, "mkdir -p team/d team/inner; echo 1 >outside; ln outside team/link");
    cluster.holdfast(&["quota", "set", &meta, "/team", "--capacity", "10MiB"]).ok("quota");
    cluster.holdfast(&["quota", "set", &meta, "/team/inner", "--inodes", "5"]).ok("quota");
    shell(&mount.dir, "truncate -s 2M team/d/{1,2,3}; rm -r team/d; truncate -s 7M team/new");
    on(&mount, "untrash", "team/d").refused(1, "2 paths are missing");
    shell(&mount.dir, "rm team/new");
    on(&mount, "untrash", "team/d").ok("the rest fits");
    let list = || cluster.holdfast(&["quota", "list", &meta]).ok("list").stdout;
    let wanted = seen(&mount.dir);
    shell(&mount.dir, "rm -r team");
    assert!(list().contains("no directory has a quota"), "{}", list());
    // It was removed earlier than the tree, so it must not take the room of the tree's files.
    on(&mount, "untrash", "team").ok("untrash of the tree alone");
    assert_eq!(seen(&mount.dir), wanted);
    assert!(list().contains("6.0 MiB of 10.0 MiB") && list().contains("0 of 5 files"), "{}", list());
    shell(&mount.dir, "if truncate -s 5M team/more; then exit 1; fi");
}

#[test]
fn a_snapshot_of_root_takes_nothing_from_a_users_quota() {
    let (cluster, meta, mount) = keeper(&[]);
    shell(&mount.dir, "mkdir home; truncate -s 10M home/full; chown 4711 home/full");
    cluster.holdfast(&["quota", "set", &meta, "--uid", "4711", "--capacity", "10MiB"]).ok("quota");
    let [home, monday] = ["home", "monday"].map(|name| mount.path(name).display().to_string());
    cluster.holdfast(&["clone", &home, &monday]).refused(1, "quota");
    cluster.holdfast(&["clone", "--read-only", &home, &monday]).ok("snapshot");
    cluster.holdfast(&["backup", &meta]).ok("backup");
    cluster.holdfast(&["restore", &meta, "--as", "copy"]).ok("restore");
    for meta in [meta, cluster.meta("copy")] {
        let used = cluster.holdfast(&["quota", "get", &meta, "--uid", "4711"]).ok("get").stdout;
        assert!(used.contains("10.0 MiB of 10.0 MiB, 1 file or"), "{used}");
    }
}
