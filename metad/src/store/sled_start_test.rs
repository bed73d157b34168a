//! Tests of what a start of sled makes of its list of leaves, which is a snapshot and a log.

use super::*;
use rand::{RngExt, SeedableRng};
use std::fs;
use std::io::Write;
use std::path::PathBuf;
use tempfile::TempDir;

const CACHE_BYTES: usize = 1 << 20;

fn new_image() -> TempDir {
    let dir = tempfile::tempdir().expect("temp dir");
    SledImage::create(dir.path(), CACHE_BYTES).expect("creates");
    dir
}

fn files(dir: &TempDir, prefix: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(dir.path().join("metadata")).expect("lists").flatten();
    all.filter(|file| file.file_name().to_string_lossy().starts_with(prefix)).map(|file| file.path()).collect()
}

/// The keys of one run. They fill several leaves, and the log gets their long prefix, which does not compress.
fn keys(run: u64) -> Vec<Vec<u8>> {
    let mut random = rand::rngs::StdRng::seed_from_u64(run);
    let prefix: Vec<u8> = (0..10_000).map(|_| random.random_range(1..200)).collect();
    (0..30).map(|last| [&prefix[..], &[last]].concat()).collect()
}

/// Starts the image, looks for what all earlier runs wrote, and writes more.
fn run_once(dir: &TempDir) -> u64 {
    let image = SledImage::open(dir.path(), CACHE_BYTES).expect("opens");
    let run = image.index().expect("has an index");
    assert!((0..run).flat_map(keys).all(|key| image.get(&key).expect("reads").is_some()));
    image.write_batch(keys(run).iter().map(|key| (&key[..], Some(&b"value"[..])))).expect("writes");
    image.finish(run + 1).expect("flushes");
    run
}

fn tear_log(dir: &TempDir) {
    let mut log = File::options().append(true).open(&files(dir, "log")[0]).expect("opens");
    log.write_all(b"torn").expect("writes");
}

#[test]
fn a_start_goes_on_with_the_log_until_that_is_long() {
    let dir = new_image();
    let first = files(&dir, "snapshot");
    run_once(&dir);
    assert_eq!(files(&dir, "snapshot"), first);
    (1..10).for_each(|run| assert_eq!(run_once(&dir), run));
    assert_ne!(files(&dir, "snapshot"), first);
}

#[test]
fn nothing_is_written_behind_a_torn_end() {
    let dir = new_image();
    for run in 0..3 {
        tear_log(&dir);
        assert_eq!(run_once(&dir), run);
    }
}

#[test]
fn a_crash_right_after_a_new_snapshot_loses_nothing_and_leaves_nothing() {
    let dir = new_image();
    run_once(&dir);
    let old = files(&dir, "snapshot").remove(0);
    let bytes = fs::read(&old).expect("reads");
    tear_log(&dir);
    drop(SledImage::open(dir.path(), CACHE_BYTES).expect("opens"));
    fs::write(&old, bytes).expect("writes");
    fs::remove_file(&files(&dir, "log")[0]).expect("removes");

    drop(SledImage::open(dir.path(), CACHE_BYTES).expect("opens"));
    assert_eq!([run_once(&dir), run_once(&dir)], [1, 2]);
    assert!(!old.exists());
}

#[test]
fn a_log_that_cannot_be_read_is_not_taken_for_torn() {
    let dir = new_image();
    run_once(&dir);
    let (log, aside) = (files(&dir, "log").remove(0), dir.path().join("aside"));
    // A directory can be opened, and each read of it fails.
    fs::rename(&log, &aside).and_then(|()| fs::create_dir(&log)).expect("replaces");
    assert!(SledImage::open(dir.path(), CACHE_BYTES).is_err());
    fs::remove_dir(&log).and_then(|()| fs::rename(&aside, &log)).expect("restores");
    assert_eq!(run_once(&dir), 1);
}

#[test]
fn the_error_of_a_failed_snapshot_stays() {
    let dir = new_image();
    let image = SledImage::open(dir.path(), CACHE_BYTES).expect("opens");
    fs::create_dir(dir.path().join("metadata/snapshot_0000000000000001.tmp")).expect("takes the next snapshot's name");
    let write = |run| {
        image.write_batch(keys(run).iter().map(|key| (&key[..], Some(&b"value"[..]))))?;
        image.finish(run + 1)
    };
    let first = (0..10_000).find_map(|run| write(run).err()).expect("fails");
    for error in [first, write(0).expect_err("fails again")] {
        let is_cause = matches!(&error, StoreError::Io { source, .. } if source.kind() == ErrorKind::IsADirectory);
        if !is_cause {
            // A close would wait for the flush that has panicked.
            std::mem::forget(image);
            panic!("{error:?}");
        }
    }
}
