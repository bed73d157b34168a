//! fallocate and ftruncate between writes: they flush no data that they do not touch, and keep their order with it.

use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use nix::fcntl::{FallocateFlags, fallocate};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;

const PIECE: u64 = 64 << 10;
const WRITES: u64 = 40;
const KEEP_SIZE: FallocateFlags = FallocateFlags::FALLOC_FL_KEEP_SIZE;
const PUNCH_HOLE: FallocateFlags = KEEP_SIZE.union(FallocateFlags::FALLOC_FL_PUNCH_HOLE);

/// Each write follows a call for its range and the gap behind it: fallocate, or without flags ftruncate.
fn write_with_gaps(file: File, flags: Option<FallocateFlags>) {
    for number in 0..WRITES {
        let start = 2 * number * PIECE;
        match flags {
            Some(flags) => fallocate(&file, flags, start as i64, 2 * PIECE as i64).expect("allocates"),
            None => file.set_len(start + 2 * PIECE).expect("grows"),
        }
        file.write_all_at(&[number as u8 + 1; PIECE as usize], start).expect("writes");
    }
}

#[test]
fn growth_shows_no_zeros_in_place_of_data_that_has_extended_the_file() {
    let (here, there) = shared::fresh_dir_on_both();
    let file = File::create(here.join("file")).expect("creates");
    file.write_all_at(b"a", 0).expect("writes");
    file.set_len(2).expect("grows");
    assert_eq!(fs::read(there.join("file")).expect("reads"), b"a\0");
    file.write_all_at(b"b", 2).expect("writes");
    fallocate(&file, FallocateFlags::empty(), 0, 4).expect("allocates");
    assert_eq!(fs::read(there.join("file")).expect("reads"), b"a\0b\0");
}

#[test]
fn reserving_punching_and_growing_between_writes_cost_no_objects() {
    let (meta, mount) = shared::own_volume();
    let other = Mount::start(&meta);
    let local = process::scratch_dir("preallocation").join("file");
    let cost = || mount.object_count("put") + mount.asked_count(&["commit_write", "fallocate", "setattr"]);
    let calls = [(Some(KEEP_SIZE), 0), (Some(PUNCH_HOLE), 0), (Some(FallocateFlags::empty()), WRITES), (None, WRITES)];
    for (flags, size_changes) in calls {
        let before = cost();
        for path in [&local, &mount.path("file")] {
            write_with_gaps(File::create(path).expect("creates"), flags);
        }
        assert!(fs::read(other.path("file")).expect("reads") == fs::read(&local).expect("reads"), "{flags:?}");
        let spent = cost() - before;
        assert!((size_changes + 1..size_changes + WRITES / 2).contains(&spent), "{flags:?}: {spent}");
    }
}

#[test]
fn a_hole_beside_pending_data_erases_what_another_mount_has_written() {
    let (here, there) = shared::fresh_dir_on_both();
    let file = File::create(here.join("file")).expect("creates");
    file.write_all_at(b"own", 0).expect("writes");
    File::options().write(true).open(there.join("file")).expect("opens").write_all_at(b"other", 3).expect("writes");
    fallocate(&file, PUNCH_HOLE, 3, 2).expect("punches");
    fallocate(&file, PUNCH_HOLE, 0, 1).expect("punches");
    drop(file);
    assert_eq!(fs::read(there.join("file")).expect("reads"), b"\0wn\0\0her");
}

#[test]
fn truncating_to_the_written_size_costs_no_object_and_no_commit() {
    let (meta, mount) = shared::own_volume();
    let other = Mount::start(&meta);
    let file = File::create(mount.path("file")).expect("creates");
    for number in 0..WRITES {
        file.write_all_at(&[7; 2 * PIECE as usize], 2 * number * PIECE).expect("writes");
        file.set_len(2 * (number + 1) * PIECE).expect("truncates");
    }
    let shown = file.metadata().expect("stat");
    drop(file);
    let spent = mount.object_count("put") + mount.asked_count(&["commit_write", "setattr"]);
    assert!(spent < WRITES / 4, "{spent}");
    assert!(fs::read(other.path("file")).expect("reads") == vec![7; (2 * WRITES * PIECE) as usize]);
    assert_eq!(fs::metadata(other.path("file")).expect("stat").modified().ok(), shown.modified().ok());
}

#[test]
fn truncating_to_the_written_size_cuts_what_another_mount_has_added() {
    let (here, there) = shared::fresh_dir_on_both();
    let file = File::create(here.join("file")).expect("creates");
    file.write_all_at(b"own", 0).expect("writes");
    File::options().write(true).open(there.join("file")).expect("opens").write_all_at(b"other", 3).expect("writes");
    file.set_len(3).expect("truncates");
    assert_eq!(fs::read(there.join("file")).expect("reads"), b"own");
}

#[test]
fn the_first_truncation_of_an_existing_file_is_committed_at_once() {
    let (here, there) = shared::fresh_dir_on_both();
    fs::write(there.join("file"), b"old").expect("writes");
    let file = File::options().write(true).open(here.join("file")).expect("opens");
    file.write_all_at(b"newer", 0).expect("writes");
    file.set_len(5).expect("truncates");
    assert_eq!(fs::read(there.join("file")).expect("reads"), b"newer");
}
