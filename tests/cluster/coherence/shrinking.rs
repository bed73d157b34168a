//! No reader gets bytes that nobody wrote, while a log grows and while another mount shortens it.
//! `HOLDFAST_ROUNDS` is the number of truncations in each phase of a test.

use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, env_number};
use holdfast_tests::rotation::{self, Shape};
use holdfast_tests::shared;
use std::fs::{self, File};
use std::io::{Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::process::Command;

const UNREACHABLE: &str = "cannot reach its own files";

fn rounds() -> u64 {
    env_number("HOLDFAST_ROUNDS", 10)
}

/// Runs a shape before and after a remount.
fn rotate(shape: Shape, start: impl FnOnce(&str) -> Mount) {
    let (meta, there) = shared::own_volume();
    let here = start(&meta);
    rotation::run(shape, &here.path("log"), &there.path("log"), |rotation| {
        rotation.wait_for_rounds(rounds());
        here.remount(&[]).ok("remount");
        rotation.wait_for_rounds(rounds());
    });
    assert!(!here.log_text().contains(UNREACHABLE));
}

#[test]
fn a_follower_of_a_log_on_its_own_mount_gets_no_zeros() {
    let (_, mount) = shared::own_volume();
    let log = mount.path("log");
    rotation::run(Shape::Local, &log, &log, |rotation| rotation.wait_for_rounds(50 * rounds()));
}

/// A reader that keeps a dropped page gets zeros, but only in a race of microseconds. The drop shows each time.
#[test]
fn an_append_keeps_the_page_that_a_follower_has_read() {
    let (_, mount) = shared::own_volume();
    let mut first = File::create_new(mount.path("log")).unwrap();
    first.write_all(b"x").unwrap();
    let follower = File::open(mount.path("log")).unwrap();
    let mut log = File::options().read(true).append(true).open(mount.path("log")).unwrap();
    for offset in 1..30 {
        log.write_all(b"x").unwrap();
        let mut byte = [0];
        std::thread::scope(|threads| drop(threads.spawn(|| follower.read_exact_at(&mut byte, offset).unwrap())));
        assert_eq!(&byte, b"x");
    }
    assert_eq!(mount.request_count("read"), 1);
}

#[test]
fn a_read_only_mount_follows_a_rotated_log() {
    let (meta, there) = shared::own_volume();
    let here = Mount::start_with(&meta, &["--read-only"]);
    rotation::run(Shape::Readers, &here.path("log"), &there.path("log"), |rotation| rotation.wait_for_rounds(rounds()));
    assert!(!here.log_text().contains(UNREACHABLE));
}

#[test]
fn readers_without_a_lock_are_safe_beside_writers_with_one() {
    rotate(Shape::Locked, Mount::start);
}

#[test]
fn a_service_appends_to_a_log_that_another_mount_rotates() {
    rotate(Shape::Log, Mount::start);
}

#[test]
fn a_service_with_writeback_appends_to_a_log_that_another_mount_rotates() {
    rotate(Shape::Log, |meta| Mount::start_with(meta, &["--writeback"]));
}

#[test]
fn unlocked_appends_through_the_pages_cause_no_wrong_byte() {
    rotate(Shape::Wild, Mount::start);
}

#[test]
fn a_mount_that_may_not_open_file_handles_reaches_its_files_by_name() {
    let without_handles = |mount| process::below(&["setpriv", "--bounding-set", "-dac_read_search"], &mount);
    rotate(Shape::Locked, |meta| Mount::start_as(meta, &[], without_handles));
}

/// A file of 9 000 bytes that is open for writing on both mounts.
fn open_long_file(here: &Mount, there: &Mount) -> (File, File) {
    fs::write(there.path("f"), [b'x'; 9000]).unwrap();
    let open = |mount: &Mount| File::options().read(true).write(true).open(mount.path("f")).unwrap();
    (open(here), open(there))
}

#[test]
fn a_seek_finds_the_new_end_without_a_lock() {
    let (meta, there) = shared::own_volume();
    let here = Mount::start(&meta);
    let (mut file, other) = open_long_file(&here, &there);
    for size in [5000, 100, 7000, 0] {
        let mut chmod = Command::new("chmod");
        chmod.arg("g+w").arg(here.path("f"));
        process::run(chmod).ok("chmod");
        other.set_len(size).unwrap();
        assert_eq!(file.seek(SeekFrom::End(0)).unwrap(), size);
    }
}

#[test]
fn an_uncommitted_append_follows_no_hole_after_a_truncation_elsewhere() {
    let (meta, there) = shared::own_volume();
    let here = Mount::start(&meta);
    let (file, other) = open_long_file(&here, &there);
    let mut log = File::options().append(true).open(here.path("f")).unwrap();
    log.write_all(b"new").unwrap();
    other.set_len(100).unwrap();
    let mut bytes = [0; 4096];
    let count = file.read_at(&mut bytes, 0).unwrap();
    assert!(count >= 100 && !bytes[..count].contains(&0), "{count} bytes");
}
