//! A volume that keeps small data in the metadata: files need no object of their own, and are whole and sound while
//! their bytes move into shared objects.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::files::object_count;
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use serde_json::Value;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

/// 16 MB, of which the metadata keeps at most 8 MiB.
const FILES: usize = 1000;

fn content(number: usize) -> Vec<u8> {
    (0..16 << 10).map(|at| (at * 7 + number * 13 + number / 256) as u8).collect()
}

fn format(cluster: &Cluster, volume: &str) -> String {
    let (meta, bucket) = (cluster.meta(volume), cluster.bucket(volume));
    fs::create_dir_all(&bucket).expect("makes the bucket");
    let bucket = bucket.to_str().expect("UTF-8");
    let args = ["format", &meta, "--storage", "file", "--bucket", bucket, "--no-sync", "--inline-max", "64KiB"];
    cluster.holdfast(&args).ok("holdfast format");
    meta
}

fn status(cluster: &Cluster, meta: &str) -> Value {
    serde_json::from_str(&cluster.holdfast(&["status", meta]).ok("holdfast status").stdout).expect("JSON")
}

fn check_all(dir: &Path, from: usize) {
    for number in from..FILES {
        let found = fs::read(dir.join(format!("d{}/f{number}", number % 10))).expect("reads");
        assert!(found == content(number), "file {number}");
    }
}

#[test]
fn small_files_share_objects_and_leave_none_behind() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let meta = format(&cluster, "small");
    let bucket = cluster.bucket("small");
    let (writer, reader) = (Mount::start(&meta), Mount::start(&meta));
    (0..10).for_each(|number| fs::create_dir(writer.path(&format!("d{number}"))).expect("makes a directory"));
    for number in 0..FILES {
        if number == FILES / 2 {
            cluster.kill(cluster.leader());
        }
        fs::write(writer.path(&format!("d{}/f{number}", number % 10)), content(number)).expect("writes");
    }
    process::wait_for("packed files", || {
        (status(&cluster, &meta)["inline_bytes"].as_u64().expect("a number") <= 8 << 20).then_some(())
    });
    let objects = object_count(&bucket);
    assert!((2..40).contains(&objects), "{objects} objects for {FILES} files");
    check_all(&reader.dir, 0);
    cluster.holdfast(&["fsck", &meta, "--deep"]).ok("fsck");

    let dump = writer.trap().with_extension("dump");
    cluster.holdfast(&["dump", &meta, "--output", dump.to_str().expect("UTF-8")]).ok("dump");
    // Two volumes of one cluster may not share objects.
    let other = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let copy = other.meta("copy");
    let args = ["load", &copy, dump.to_str().expect("UTF-8"), "--storage", "file", "--yes", "--bucket"];
    other.holdfast(&[&args[..], &[bucket.to_str().expect("UTF-8")]].concat()).ok("load");
    let loaded = Mount::start_with(&copy, &["--read-only"]);
    check_all(&loaded.dir, FILES * 3 / 4);
    other.holdfast(&["fsck", &copy, "--deep"]).ok("fsck of the copy");
    loaded.umount_when_idle();
    // The load has made the other cluster the owner of the objects.
    drop(other);
    cluster.holdfast(&["owner", &meta, "--take"]).ok("owner");

    (0..10).for_each(|number| fs::remove_dir_all(writer.path(&format!("d{number}"))).expect("removes"));
    let is_empty = || object_count(&bucket) == 0 && status(&cluster, &meta)["inline_bytes"] == 0;
    process::wait_for("nothing to be left", || is_empty().then_some(()));
}

#[test]
fn small_writes_are_synced_while_the_store_is_away() {
    let cluster = Cluster::start();
    let meta = format(&cluster, "away");
    let (bucket, aside) = (cluster.bucket("away"), cluster.bucket("aside"));
    let mount = Mount::start(&meta);
    fs::rename(&bucket, &aside).expect("takes the bucket away");
    let mut file = File::create(mount.path("log")).expect("creates");
    for number in 0..20 {
        writeln!(file, "line {number}").expect("writes");
        file.sync_all().expect("syncs without the store");
    }
    let other = Mount::start_with(&meta, &["--read-only"]);
    assert!(fs::read_to_string(other.path("log")).expect("reads").ends_with("line 18\nline 19\n"));
    fs::rename(&aside, &bucket).expect("brings the bucket back");
    fs::write(mount.path("large"), vec![7; 100_000]).expect("writes an object");
    assert_eq!(object_count(&bucket), 1);
}
