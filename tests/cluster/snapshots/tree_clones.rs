//! `holdfast clone`: a tree of one moment appears whole or not at all, and a snapshot never changes.

use crate::commands::trees::holdfast;
use crate::migration::load::{load, seen};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::files::files_below;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, Ended};
use holdfast_tests::{shared, shell, verify};
use nix::sys::statvfs::statvfs;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

const FILES: &str = r#"
    umask 022; mkdir -p src/d/e; cd src
    head -c 5000000 /dev/urandom >big; printf over | dd of=big bs=1 seek=4194300 conv=notrunc; echo small >d/small
    truncate -s 900000 sparse; echo end >>sparse; ln big d/e/again; ln -s ../big d/link; mkfifo pipe; : >$'no\xfftext'
    setfattr -n user.color -v green big d; chmod 2755 d/e; chown 1:2 sparse; touch -d 2001-02-03T04:05:06.789 sparse"#;

/// Runs a script in the mounted directory, with `holdfast` as `$0`.
pub fn bash(mount: &Mount, script: &str) -> Ended {
    let mut command = Command::new("bash");
    command
        .args(shell::script("-euc", script))
        .arg(process::bin("holdfast"))
        .current_dir(&mount.dir)
        .env("LC_ALL", "C");
    process::run(command)
}

pub fn inodes(mount: &Mount) -> u64 {
    let found = statvfs(&mount.dir).expect("statfs");
    found.files() - found.files_free()
}

pub fn wait_until_swept(mount: &Mount, left: u64) {
    process::wait_for("the leader to sweep", || (inodes(mount) == left).then_some(()));
}

#[test]
fn clones_of_small_files_store_them_once() {
    let (meta, _other) = shared::own_volume();
    shared::cluster().holdfast(&["config", &meta, "--inline-max", "64KiB"]).ok("config");
    let mount = Mount::start(&meta);
    let script = "mkdir src; head -c 2000000 /dev/urandom | split -b 50000 - src/; $0 clone src a; $0 clone a b";
    bash(&mount, script).ok("clones");
    let status = shared::cluster().holdfast(&["status", &meta]).ok("status").stdout;
    assert!(status.contains("\"inline_bytes\": 0"), "{status}");
    bash(&mount, "diff -r src b").ok("compares");
}

#[test]
fn a_clone_is_like_its_source_shares_its_objects_and_outlives_it() {
    let (meta, other) = shared::own_volume();
    let mount = Mount::start_with(&meta, &["--entry-cache", "60"]);
    bash(&mount, FILES).ok("files");
    let (wanted, objects) = (seen(&mount.path("src")), || files_below(&shared::bucket_of(&meta)).len());
    let before = objects();
    // Both mounts cache that the name is free.
    assert!(!mount.path("dst").exists() && !other.path("dst").exists());
    assert!(bash(&mount, "$0 clone -p src dst").ok("clone").stdout.contains("10 files and directories"));
    assert_eq!((seen(&mount.path("dst")), objects()), (wanted.clone(), before));
    bash(&mount, "$0 clone src/big one; cmp src/big one; echo more >>one; ! cmp -s src/big one").ok("one file");
    bash(&mount, "$0 clone src dst").refused(1, "File exists");
    bash(&mount, &format!("$0 clone src {}", other.path("far").display())).refused(1, "same holdfast mount");
    bash(&mount, "$0 clone src src/inside; test ! -e src/inside/inside; : >src/big; $0 rmr src one").ok("removes");
    assert_eq!(seen(&other.path("dst")), wanted);
    shared::cluster().holdfast(&["fsck", &meta, "--deep"]).ok("fsck");
}

#[test]
fn a_user_clones_no_more_than_he_could_copy() {
    let (meta, _) = shared::own_volume();
    let mount = Mount::start_with(&meta, &["-o", "allow_other"]);
    bash(&mount, &format!("chmod 755 .; mkdir -m 777 open; {FILES}; setfacl -m u:1000:- d/small")).ok("files");
    let [source, open, closed] = ["src", "open/dst", "dst"].map(|name| mount.path(name).display().to_string());
    let before = inodes(&mount);
    holdfast(&["clone", &source, &open], 1000).refused(1, "permission denied");
    holdfast(&["clone", &source, &closed], 1001).refused(1, "permission denied");
    wait_until_swept(&mount, before);
    holdfast(&["clone", "--read-only", &source, &open], 1001).ok("clone");
    assert_eq!(fs::metadata(mount.path("open/dst/sparse")).expect("stat").uid(), 1001);
    holdfast(&["rmr", &open], 1000).refused(1, "not permitted");
    holdfast(&["rmr", &open], 1001).ok("rmr");
    let bound = "mount --bind open open; mount -o remount,bind,ro open; $0 clone src open/dst";
    bash(&mount, &format!("unshare -m bash -ec '{bound}' $0")).refused(1, "Read-only file system");
}

#[test]
fn nobody_changes_a_snapshot_and_rmr_removes_it() {
    let (meta, other) = shared::own_volume();
    let mount = Mount::start_with(&meta, &["--writeback"]);
    bash(&mount, &format!("mkdir all; ({FILES}); $0 clone --read-only src snap")).ok("snapshot");
    let changes = "echo x >>big,: >big,touch new,mkdir d/new,rm big,rm -rf ../snap,mv big ..,mv ../src/big .,mv d x,\
        chmod 0 big,chown 5 .,touch d,ln big ../link,setfattr -x user.color big,$0 rmr d,$0 rmr big,$0 clone d x";
    for change in changes.split(',') {
        let said = bash(&mount, &format!("cd snap; {change}"));
        assert!(said.code != Some(0) && said.stderr.contains("Read-only file system"), "{change}: {said:?}");
    }
    assert_eq!(seen(&other.path("snap")), seen(&other.path("src")));
    bash(&mount, "$0 compact .").ok("compact passes over it");
    bash(&mount, "flock -s snap/big cp snap/big src/back; $0 clone snap work; echo x >work/big").ok("uses it");
    bash(&mount, "$0 clone --read-only snap two; mv two all; exec 3<snap/big; $0 rmr snap all; cmp - src/big <&3")
        .ok("rmr");
    assert!(!other.path("snap").exists() && !mount.path("snap").exists());
    bash(&mount, "$0 rmr src work").ok("rmr");
    wait_until_swept(&mount, 0);
    shared::check_invariants();
}

/// Makes /src with 51 * 2^doublings inodes.
pub fn grow(mount: &Mount, doublings: u32) {
    let files = "mkdir src; for n in {1..50}; do echo $n >src/$n; done";
    bash(mount, &format!("{files}; for n in $(seq {doublings}); do $0 clone src src/d$n; done")).ok("grows");
}

/// A writer counts in two files, of which a clone reaches one early and one late.
#[test]
fn a_clone_shows_one_moment_with_all_that_other_mounts_have_answered() {
    for options in [&[][..], &["--writeback"]] {
        let (meta, mount) = shared::own_volume();
        let writer = Mount::start_with(&meta, options);
        grow(&mount, 4);
        let (dirs, written, ends) = (["d1", "d4/d3/d2/d1"], AtomicU64::new(0), AtomicBool::new(false));
        let count = || {
            for number in (1..).take_while(|_| !ends.load(SeqCst)) {
                for dir in dirs.map(|dir| writer.path("src").join(dir)) {
                    std::os::unix::fs::symlink(format!("{number}"), dir.join("new")).expect("links");
                    fs::rename(dir.join("new"), dir.join("count")).expect("renames");
                }
                written.store(number, SeqCst);
            }
        };
        let (before, cloned) = std::thread::scope(|scope| {
            scope.spawn(count);
            let before = process::wait_for("the writer", || Some(written.load(SeqCst)).filter(|count| *count > 10));
            let cloned = bash(&mount, "$0 clone src dst");
            ends.store(true, SeqCst);
            (before, cloned)
        });
        cloned.ok("clone");
        let read = |dir| fs::read_link(mount.path(&format!("dst/{dir}/count"))).expect("reads");
        let [early, late] = dirs.map(|dir| read(dir).to_string_lossy().parse::<u64>().expect("a number"));
        assert!(late >= before && (early == late || early == late + 1), "{before}, {early}, {late}");
    }
    shared::check_invariants();
}

/// Starts a clone of /src to /dst, and stops its mount halfway. Returns the command, and the inodes of /src.
fn stop_halfway(mount: &Mount, watcher: &Mount) -> (Child, u64) {
    let pid = mount.pid().expect("a process");
    loop {
        let before = inodes(watcher);
        let mut command = process::command("holdfast");
        command.arg("clone").args([mount.path("src"), mount.path("dst")]);
        let mut child = process::spawn(command).expect("starts");
        process::wait_for("the first step", || (inodes(watcher) > before).then_some(()));
        process::signal(pid, libc::SIGSTOP);
        // One more step may be on its way.
        if inodes(watcher) + 400 < 2 * before {
            return (child, before);
        }
        process::signal(pid, libc::SIGCONT);
        assert!(child.wait().expect("ends").success());
        fs::rename(watcher.path("dst"), watcher.path(&format!("src/more{before}"))).expect("renames");
    }
}

#[test]
fn a_clone_goes_on_under_a_new_leader() {
    let cluster = Cluster::start();
    let meta = cluster.format("vol");
    let (mount, other) = (Mount::start(&meta), Mount::start(&meta));
    grow(&mount, 5);
    let pid = mount.pid().expect("a process");
    let ((mut child, count), leader) = (stop_halfway(&mount, &other), cluster.leader());
    cluster.kill(leader);
    bash(&other, "test ! -e dst; cd src/d5/d4/d3/d2/d1; echo new >7; mv 8 moved").ok("changes");
    process::signal(pid, libc::SIGCONT);
    assert!(child.wait().expect("ends").success());
    assert_eq!(bash(&other, "cd dst/d5/d4/d3/d2/d1; test ! -e moved; cat 7 8").ok("reads").stdout, "7\n8\n");
    assert_eq!(bash(&other, "find dst | wc -l").ok("counts").stdout.trim(), count.to_string());
    cluster.bring_back(&[leader]);
}

#[test]
fn the_clone_of_a_killed_mount_leaves_nothing() {
    let env = vec![("HOLDFAST_METAD_SESSION_LEASE_S".to_owned(), "5".to_owned())];
    let cluster = Cluster::start_as(Shape { node_count: 1, env, ..Shape::without_sync() });
    let meta = cluster.format("vol");
    let (mount, other) = (Mount::start(&meta), Mount::start(&meta));
    grow(&mount, 5);
    let pid = mount.pid().expect("a process");
    let (mut child, count) = stop_halfway(&mount, &other);
    process::signal(pid, libc::SIGKILL);
    assert!(!child.wait().expect("ends").success());
    wait_until_swept(&other, count);
    assert!(!other.path("dst").exists());
    let kinds = verify::kinds(&cluster.verify()[0]);
    assert!(kinds.contains_key("INODE") && !kinds.keys().any(|kind| kind.starts_with("CLONE")), "{kinds:?}");
}

#[test]
fn backups_and_dumps_keep_snapshots_and_quotas_but_no_unfinished_clone() {
    let start = || Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let (old, dump) = (start(), process::scratch_dir("dumped").join("dump"));
    let (meta, bucket) = (old.format("vol"), old.bucket("vol"));
    let (mount, other) = (Mount::start(&meta), Mount::start(&meta));
    grow(&mount, 5);
    bash(&mount, "$0 clone --read-only src/d1 src/snap").ok("snapshot");
    old.holdfast(&["quota", "set", &meta, "--uid", "0", "--inodes", "999999"]).ok("quota");
    let pid = mount.pid().expect("a process");
    let (mut child, count) = stop_halfway(&mount, &other);
    old.holdfast(&["fsck", &meta]).ok("fsck");
    old.holdfast(&["backup", &meta]).ok("backup");
    old.holdfast(&["dump", &meta, "--output", &dump.to_string_lossy()]).ok("dump");
    process::signal(pid, libc::SIGCONT);
    child.wait().expect("ends");
    drop((mount, other));
    old.kill(1);
    let (loaded, restored) = (start(), start());
    let place = ["--storage", "file", "--no-sync", "--yes", "--bucket", &bucket.to_string_lossy()];
    restored.holdfast(&[&["restore", &restored.meta("vol")], &place[..]].concat()).ok("restore");
    load(&loaded, "vol", &dump, &bucket).ok("load");
    for new in [loaded, restored] {
        let mount = Mount::start(&new.meta("vol"));
        wait_until_swept(&mount, count);
        bash(&mount, "test ! -e dst; grep -q 7 src/snap/7; rm src/snap/7").refused(1, "Read-only file system");
        let quota = || new.holdfast(&["quota", "get", &new.meta("vol"), "--uid", "0"]).ok("quota").stdout;
        let in_snapshot = bash(&mount, "find src/snap").ok("find").stdout.lines().count() as u64;
        let charged = count - in_snapshot;
        process::wait_for("the quota", || quota().contains(&format!(" {charged} of 999999")).then_some(()));
    }
}
