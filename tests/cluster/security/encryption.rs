//! An encrypted volume: neither the cluster nor the store nor a cache has a readable byte of its files.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::files::files_below;
use holdfast_tests::files::write_key;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const VARIABLE: &str = "HOLDFAST_ENCRYPT_KEY";

pub fn contains(dir: &Path, marker: &str) -> bool {
    let has = |file: &PathBuf| {
        let bytes = fs::read(file).unwrap_or_default();
        bytes.windows(marker.len()).any(|part| part == marker.as_bytes())
    };
    files_below(dir).iter().any(has)
}

pub fn size_of(dir: &Path) -> u64 {
    files_below(dir).iter().map(|file| fs::metadata(file).map_or(0, |about| about.len())).sum()
}

fn with_key(key: &Path) -> impl FnOnce(Command) -> Command + use<'_> {
    move |mut command| {
        command.env(VARIABLE, key);
        command
    }
}

/// A key as an operator makes it.
pub fn new_key(path: &Path, below: &str) -> String {
    let mut command = process::command("holdfast");
    command.args(["cert", "sealing-key"]);
    let key = process::run(command).ok("cert sealing-key").stdout;
    write_key(path, format!("{key}{below}"));
    key
}

pub fn format(cluster: &Cluster, volume: &str, more: &[&str]) -> String {
    let (meta, bucket) = (cluster.meta(volume), cluster.bucket(volume));
    let args = ["format", &meta, "--storage", "file", "--no-sync", "--inline-max", "64KiB"];
    let place = ["--bucket", &bucket.to_string_lossy()];
    cluster.holdfast(&[&args, &place[..], more].concat()).ok("format");
    meta
}

/// A small file, whose bytes are in the cluster first, a large one, and one that is written in two steps.
fn write_files(mount: &Mount, marker: &str) {
    fs::write(mount.path("small"), marker).expect("writes");
    fs::write(mount.path("large"), marker.repeat(100_000)).expect("writes");
    let file = File::create(mount.path("steps")).expect("makes");
    file.write_all_at(marker.repeat(10).as_bytes(), 3).expect("writes");
    file.sync_all().expect("syncs");
    file.write_all_at(b"...", 7).expect("writes");
    file.sync_all().expect("syncs");
}

fn check_files(mount: &Mount, marker: &str) {
    assert_eq!(fs::read_to_string(mount.path("small")).expect("reads"), marker);
    assert!(fs::read_to_string(mount.path("large")).expect("reads") == marker.repeat(100_000));
    let mut steps = [&[0; 3], marker.repeat(10).as_bytes()].concat();
    steps[7..10].copy_from_slice(b"...");
    assert!(fs::read(mount.path("steps")).expect("reads") == steps);
    let mut part = vec![0; marker.len()];
    let large = File::open(mount.path("large")).expect("opens");
    large.read_exact_at(&mut part, 50_000 * marker.len() as u64).expect("reads");
    assert_eq!(part, marker.as_bytes());
}

#[test]
fn nobody_without_the_key_reads_an_encrypted_volume() {
    let cluster = Cluster::start();
    let dir = tempfile::tempdir().expect("a directory");
    let (key, cache) = (dir.path().join("key"), dir.path().join("cache"));
    let old_key = new_key(&key, "");
    let plain = format(&cluster, "plain", &[]);
    let sealed = format(&cluster, "sealed", &["--encrypt-key", &key.to_string_lossy()]);
    let cached = ["--cache-dir", &cache.to_string_lossy(), "-o", crate::caches::disk_cache::ALWAYS];
    write_files(&Mount::start(&plain), "what everybody may read. ");
    let first = Mount::start_as(&sealed, &cached, with_key(&key));
    write_files(&first, "what nobody else may read. ");
    wait_for("the cache to have the file", || (size_of(&cache) > 2_000_000).then_some(()));
    for name in ["small", "large", "steps"] {
        // From here on, the files are clones.
        let (file, clone) = (first.path(name), first.path("clone"));
        cluster.holdfast(&["clone", &file.to_string_lossy(), &clone.to_string_lossy()]).ok("clone");
        fs::rename(clone, file).expect("renames");
    }
    first.umount_when_idle();
    cluster.holdfast(&["backup", &sealed]).ok("backup");

    let nodes: Vec<PathBuf> = cluster.ids().into_iter().map(|id| cluster.node(id).data_dir()).collect();
    assert!(nodes.iter().all(|node| contains(node, "what everybody may read")), "this test looks in the right place");
    assert!(contains(&cluster.bucket("plain"), "what everybody may read"));
    for place in nodes.iter().chain([&cache, &cluster.bucket("sealed")]) {
        assert!(!contains(place, "what nobody else may read"), "{}", place.display());
    }

    // Without the right key, nothing is mounted, and the message names what to do.
    first.try_again(&sealed, &[]).refused(1, "HOLDFAST_ENCRYPT_KEY");
    first.try_again(&plain, &["--encrypt-key", &key.to_string_lossy()]).refused(1, "the volume is not encrypted");
    let other = dir.path().join("other");
    new_key(&other, "");
    first.try_again_as(&sealed, &[], with_key(&other)).refused(1, "does not have the key of this volume");
    cluster.holdfast(&["config", &sealed, "--encrypt-key", &other.to_string_lossy()]).refused(2, "the old key");

    // A new key, and no file is written again.
    new_key(&other, &old_key);
    cluster.holdfast(&["config", &sealed, "--encrypt-key", &other.to_string_lossy()]).ok("config");
    first.try_again_as(&sealed, &[], with_key(&key)).refused(1, "does not have the key of this volume");
    let option = format!("encrypt-key={}", other.display());
    let second = Mount::start_as(&sealed, &[&cached[..], &["-o", &option]].concat(), with_key(&key));
    check_files(&second, "what nobody else may read. ");

    // Small files move into the store, and pieces are joined.
    let third = Mount::start_as(&sealed, &["--settle-eagerly"], with_key(&other));
    write_files(&third, "a second secret. ");
    wait_for("inline data to be packed", || {
        let told = cluster.holdfast(&["info", "--json", &third.path("small").to_string_lossy()]).ok("info").stdout;
        let told = told.replace(' ', "");
        told.contains(r#""inline":false"#).then_some(())
    });
    check_files(&second, "a second secret. ");
    assert!(!contains(&cluster.bucket("sealed"), "a second secret"));
    cluster.holdfast(&["backup", &sealed]).ok("backup");

    // A restored volume has the same key.
    cluster.holdfast(&["restore", &sealed, "--as", "copy", "--yes"]).ok("restore");
    check_files(&Mount::start_as(&cluster.meta("copy"), &[], with_key(&other)), "a second secret. ");
}

#[test]
fn backups_need_no_key_that_was_replaced() {
    let (cluster, key) = (shared::cluster(), process::scratch_dir("key").join("key"));
    let old_key = new_key(&key, "");
    let meta = format(cluster, "rekeyed", &["--encrypt-key", &key.to_string_lossy()]);
    write_files(&Mount::start_as(&meta, &[], with_key(&key)), "a secret. ");
    let mut command = process::command("holdfast");
    command.args(["backup", &meta, "--follow"]);
    let mut follower = process::spawn(command).expect("starts");
    let heads = || {
        let heads = files_below(&cluster.bucket("rekeyed")).into_iter().filter(|file| file.ends_with("whole.json"));
        let read = heads.filter_map(|file| serde_json::from_slice::<Value>(&fs::read(file).ok()?).ok());
        read.map(|head| head["formats"]["data_key"].to_string()).collect::<BTreeSet<_>>()
    };
    wait_for("a backup", || heads().pop_first());
    let newest = new_key(&key, &old_key);
    cluster.holdfast(&["config", &meta, "--encrypt-key", &key.to_string_lossy()]).ok("config");
    fs::write(&key, newest).expect("writes");
    cluster.holdfast(&["restore", &meta, "--as", "rekeyed-copy", "--yes"]).ok("restore");
    check_files(&Mount::start_as(&cluster.meta("rekeyed-copy"), &[], with_key(&key)), "a secret. ");
    wait_for("a backup with the new key", || (heads().len() == 2).then_some(()));
    follower.kill().and(follower.wait()).expect("ends");
}

#[test]
fn an_object_without_encryption_or_of_a_later_format_is_not_read() {
    let key = process::scratch_dir("key").join("key");
    new_key(&key, "");
    let meta = format(shared::cluster(), "sealed-only", &["--encrypt-key", &key.to_string_lossy()]);
    let [writer, reader] = [(); 2].map(|()| Mount::start_as(&meta, &[], with_key(&key)));
    fs::write(writer.path("f"), [7; 100_000]).expect("writes");
    writer.umount_when_idle();
    let objects = files_below(&shared::cluster().bucket("sealed-only"));
    let object = objects.iter().find(|file| file.to_string_lossy().ends_with("_100000")).expect("an object");
    // These bytes have the right length and checksum, and no tag.
    fs::write(object, [7; 100_000]).expect("writes");
    assert!(fs::read(reader.path("f")).is_err());
    fs::write(object, b"HFBLOCK\x03").expect("writes");
    assert!(fs::read(reader.path("f")).is_err() && reader.log_text().contains("it has format 3"));
}
