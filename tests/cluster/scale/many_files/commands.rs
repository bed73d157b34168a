//! Commands that read a whole volume sort on the disk, and give the same results as in memory.

use super::{MEMORY_MIB, cluster};
use holdfast_proto::{ROOT_INO, pb};
use holdfast_tests::cluster::Cluster;
use holdfast_tests::crowd;
use holdfast_tests::crowd::varied::{self, Tree};
use holdfast_tests::damage::objects;
use holdfast_tests::process::{self, Ended};
use serde_json::Value;
use std::fs;
use std::process::Command;
use std::time::Duration;

const FILES: usize = 300;
const LEAKS: u64 = 100;
const STRAYS: u64 = 40_000;
/// Heap and stacks of fsck. It needs 4.5 MiB, and a list of the strays in memory would add 5.
const OWN_KIB_MAX: u64 = 7 << 10;

fn sorting(kib: &str, args: &[&str]) -> Command {
    let mut command = process::command("holdfast");
    command.args(args).env("HOLDFAST_SORT_KIB", kib);
    command
}

/// Runs a command that has memory for some dozen items.
fn spilling(args: &[&str]) -> Ended {
    process::run(sorting("1", args))
}

/// The report of a command, which is the same with and without a temporary file.
fn report(cluster: &Cluster, args: &[&str]) -> Value {
    let [in_memory, on_disk] = [cluster.holdfast(args), spilling(args)].map(|ended| {
        let mut report: Value = serde_json::from_str(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}"));
        report["index"] = Value::Null;
        report
    });
    assert_eq!(in_memory, on_disk);
    on_disk
}

#[test]
fn commands_sort_on_the_disk_and_their_memory_does_not_grow() {
    let cluster = cluster(1, "MEMORY_MIB", MEMORY_MIB);
    let (meta, bucket) = (&*cluster.format("v"), cluster.bucket("v"));
    let (tree, place) = (Tree::new(meta, "made", FILES), varied::place_in(&bucket));
    tree.make(0..FILES);
    let session = tree.put_objects(&place);
    tree.clone_to("clone");
    let needed = objects(&cluster, "v");

    let mut nowhere = sorting("1", &["gc", meta, "--delete"]);
    nowhere.env("TMPDIR", bucket.join("missing"));
    process::run(nowhere).refused(1, "set TMPDIR");
    process::run(sorting("much", &["fsck", meta])).refused(2, "HOLDFAST_SORT_KIB");

    (0..LEAKS).for_each(|number| varied::put_slice(&place, session << 32 | 1 << 20 | number, 7));
    assert_eq!(report(&cluster, &["gc", meta, "--json"])["leaked"]["objects"], LEAKS);
    spilling(&["gc", meta, "--delete"]).ok("gc");
    assert_eq!(objects(&cluster, "v"), needed);

    let (dump, lost, aside) = (bucket.join("dump"), &needed[FILES / 2], bucket.join("aside"));
    let (dump, bucket) = (&*dump.to_string_lossy(), &*bucket.to_string_lossy());
    spilling(&["dump", meta, "--output", dump]).ok("dump");
    let part = spilling(&["dump", meta, "--path", "/clone"]).ok("dump").stdout;
    // The first line has the kind of the store.
    assert_eq!(part.lines().skip(1).filter(|line| line.contains("\"kind\":\"file\"")).count(), FILES);
    spilling(&["backup", meta]).ok("backup");
    spilling(&["restore", meta, "--as", "copy"]).ok("restore");
    let copy = &*cluster.meta("copy");
    assert_eq!(report(&cluster, &["fsck", copy, "--json"])["objects_checked"], needed.len());
    // A backup has no totals, so the leader counts them.
    let totals = process::wait_for("the totals of the copy", || {
        crowd::with_client(copy, |client| async move {
            let answer =
                client.query(&pb::Creds::default(), pb::TotalsQuery { ino: ROOT_INO, after: Vec::new() }).await;
            client.close_session().await.expect("closes");
            Some(answer.expect("answers").reply).filter(|totals| !totals.is_unknown)
        })
    });
    assert_eq!(totals.files, 2 * FILES as u64);
    spilling(&["destroy", copy, "--confirm", "copy"]).ok("destroy");
    assert_eq!(objects(&cluster, "v"), needed);

    fs::rename(lost, &aside).expect("moves");
    let files = &report(&cluster, &["fsck", meta, "--json"])["objects"][0]["files"];
    let tops = [0, 1].map(|at| files[at]["paths"][0].as_str().and_then(|path| path.split('/').nth(1)));
    assert_eq!(tops, [Some("made"), Some("clone")], "{files}");
    spilling(&["destroy", meta, "--confirm", "v", "--keep-objects"]).ok("destroy");
    let load = ["load", meta, dump, "--storage", "file", "--bucket", bucket, "--yes"];
    spilling(&load).refused(1, &format!("2 of {} files lack objects", 2 * FILES));
    fs::rename(&aside, lost).expect("moves");
    spilling(&load).ok("load");

    (0..STRAYS).for_each(|number| varied::put_slice(&place, session << 32 | 1 << 20 | number, 1));
    let (ended, kib) = process::run_measured(sorting("64", &["fsck", meta]), Duration::from_secs(300), "RssAnon:");
    assert!(ended.code == Some(0) && kib < OWN_KIB_MAX, "fsck took {kib} KiB: {ended:?}");
    spilling(&["gc", meta, "--adopt"]).ok("gc");
    spilling(&["destroy", meta, "--confirm", "v"]).ok("destroy");
    assert_eq!(objects(&cluster, "v").len(), 0);
}

#[test]
fn the_remains_of_a_load_that_did_not_end_can_be_deleted() {
    let cluster = cluster(1, "MEMORY_MIB", MEMORY_MIB);
    let (meta, bucket) = (&*cluster.format("v"), cluster.bucket("v"));
    crowd::make(meta, ROOT_INO, 0..2100);
    let (whole, dump) = (cluster.holdfast(&["dump", meta]).ok("dump").stdout, bucket.join("dump"));
    fs::write(&dump, whole.replace("{\"end\":true}\n", "")).expect("writes");
    let inodes = || cluster.verify()[0].kinds.iter().find(|kind| kind.name == "INODE").map_or(0, |kind| kind.keys);
    cluster.holdfast(&["destroy", meta, "--remains"]).ok("destroy");
    assert_eq!(inodes(), 2101, "a volume that can be mounted stays");

    cluster.holdfast(&["destroy", meta, "--confirm", "v", "--keep-objects"]).ok("destroy");
    let (dump, bucket) = (dump.to_string_lossy(), bucket.to_string_lossy());
    cluster.holdfast(&["load", meta, &dump, "--storage", "file", "--bucket", &bucket, "--yes"]).refused(1, "no end");
    assert!(inodes() >= 1024, "one step at least");
    cluster.holdfast(&["destroy", meta, "--remains"]).ok("destroy");
    assert_eq!(inodes(), 0);
}

/// Runs a command, and kills the leader after each few log entries.
fn beside_dying_leaders(cluster: &Cluster, args: &[&str]) {
    let applied = |id| cluster.status(id).map_or(0, |status| status.applied);
    std::thread::scope(|scope| {
        let command = scope.spawn(|| cluster.holdfast(args));
        for _ in 0..2 {
            let leader = cluster.leader();
            let due = applied(leader) + 4;
            process::wait_for("some steps", || (command.is_finished() || applied(leader) >= due).then_some(()));
            cluster.kill(leader);
            cluster.start_node(leader);
        }
        command.join().expect("ends").ok(args[0]);
    });
    cluster.wait_ready();
}

#[test]
fn the_steps_of_a_load_and_a_restore_count_once_when_leaders_die() {
    let cluster = Cluster::start();
    let (meta, bucket) = (&*cluster.format("v"), cluster.bucket("v"));
    crowd::make(meta, ROOT_INO, 0..8000);
    let (dump, bucket) = (bucket.join("dump"), bucket.to_string_lossy());
    let files =
        || Vec::from_iter(cluster.holdfast(&["dump", meta]).ok("dump").stdout.lines().skip(1).map(String::from));
    let (made, dump) = (files(), &*dump.to_string_lossy());
    cluster.holdfast(&["dump", meta, "--output", dump]).ok("dump");
    cluster.holdfast(&["backup", meta]).ok("backup");
    for command in [&["restore", meta][..], &["load", meta, dump]] {
        cluster.holdfast(&["destroy", meta, "--confirm", "v", "--keep-objects"]).ok("destroy");
        beside_dying_leaders(&cluster, &[command, &["--storage", "file", "--bucket", &bucket, "--yes"]].concat());
        assert!(files() == made, "{command:?}");
    }
}
