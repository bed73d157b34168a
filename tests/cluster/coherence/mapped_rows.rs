//! Two mounts change different bytes of the same pages, and at least one of them uses a mapping. No change is lost.

use holdfast_tests::files::files_below;
use holdfast_tests::mapping::Mapping;
use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use nix::fcntl::FallocateFlags;
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

const ROWS: usize = 200;

fn open(path: &Path) -> File {
    File::options().read(true).write(true).open(path).unwrap()
}

/// A new file on both mounts. With `old`, it has that byte everywhere, and both kernels have its pages.
fn table(row_bytes: usize, old: Option<u8>) -> [PathBuf; 2] {
    let (here, there) = shared::fresh_dir_on_both();
    let paths = [here.join("table"), there.join("table")];
    File::create(&paths[0]).unwrap().set_len((ROWS * row_bytes) as u64).unwrap();
    if let Some(byte) = old {
        fs::write(&paths[0], vec![byte; ROWS * row_bytes]).unwrap();
        paths.iter().for_each(|path| drop(fs::read(path).unwrap()));
    }
    paths
}

/// Row 0 gets zeros.
fn value(row: usize, round: usize) -> u8 {
    (row + round * 7) as u8
}

fn fill_rows(mapping: &mut Mapping, mount: usize, round: usize) {
    let row_bytes = mapping.bytes().len() / ROWS;
    for (row, bytes) in mapping.bytes().chunks_mut(row_bytes).enumerate().filter(|(row, _)| row % 2 == mount) {
        bytes.fill(value(row, round));
    }
}

fn assert_rows(paths: &[PathBuf; 2], round: usize) {
    for path in paths {
        let bytes = fs::read(path).unwrap();
        let rows = bytes.chunks(bytes.len() / ROWS).enumerate();
        let damaged = rows.filter(|(row, bytes)| bytes.iter().any(|byte| *byte != value(*row, round))).count();
        assert_eq!(damaged, 0, "damaged rows in {}", path.display());
    }
}

#[test]
fn two_mounts_fill_their_own_rows_and_sync_one_after_the_other() {
    for (row_bytes, old) in [(3072, None), (3072, Some(0xee)), (4, Some(0xee)), (10_000, None)] {
        let paths = table(row_bytes, old);
        let mut mappings = paths.each_ref().map(|path| Mapping::of(&open(path)));
        for (mount, mapping) in mappings.iter_mut().enumerate() {
            fill_rows(mapping, mount, 0);
        }
        mappings.iter().for_each(Mapping::sync);
        assert_rows(&paths, 0);
    }
}

#[test]
fn two_mounts_fill_their_own_rows_again_and_again_and_sync_at_the_same_moment() {
    const ROUNDS: usize = 8;
    let paths = table(3072, Some(0xee));
    let barrier = Barrier::new(paths.len());
    std::thread::scope(|scope| {
        for (mount, path) in paths.iter().enumerate() {
            let barrier = &barrier;
            scope.spawn(move || {
                let file = open(path);
                let mut mapping = Mapping::of(&file);
                // A panic would leave the other thread at the barrier.
                let mut failures = Vec::new();
                for round in 0..ROUNDS {
                    fill_rows(&mut mapping, mount, round);
                    barrier.wait();
                    failures.extend(mapping.try_sync().err());
                }
                assert!(failures.is_empty(), "{failures:?}");
            });
        }
    });
    assert_rows(&paths, ROUNDS - 1);
}

#[test]
fn the_old_objects_of_mapped_pages_stay_until_their_mount_has_merged_them() {
    /// Several times what a deletion takes.
    const STOPPED_FOR: Duration = Duration::from_secs(4);
    let (meta, other) = shared::own_volume();
    let slow = Mount::start_with(&meta, &["--cache-size", "0"]);
    let paths = [slow.path("table"), other.path("table")];
    fs::write(&paths[1], vec![0xee; ROWS * 3072]).unwrap();
    let mut old_objects = files_below(&shared::bucket_of(&meta));
    old_objects.retain(|object| object.iter().any(|part| part == "chunks"));
    assert!(!old_objects.is_empty());
    let mut mappings = paths.each_ref().map(|path| Mapping::of(&open(path)));
    for (mount, mapping) in mappings.iter_mut().enumerate() {
        fill_rows(mapping, mount, 0);
    }

    let pid = slow.serving_pid();
    process::signal(pid, libc::SIGSTOP);
    mappings[1].sync();
    std::thread::sleep(STOPPED_FOR);
    process::signal(pid, libc::SIGCONT);
    mappings[0].sync();

    assert_rows(&paths, 0);
    process::wait_for("the old objects to go", || old_objects.iter().all(|object| !object.exists()).then_some(()));
}

#[test]
fn a_mapping_keeps_what_another_mount_has_written_into_its_page() {
    let paths = table(8, Some(0xee));
    let mut mapping = Mapping::of(&open(&paths[0]));
    fill_rows(&mut mapping, 0, 0);
    let writer = open(&paths[1]);
    for row in (1..ROWS).step_by(2) {
        writer.write_all_at(&[value(row, 0); 8], row as u64 * 8).unwrap();
    }
    drop(writer);
    mapping.sync();
    assert_rows(&paths, 0);
}

/// The kernel does not read a page that is written whole, so the mount never learns what it had.
#[test]
fn a_store_into_a_page_that_was_just_written_survives_a_commit_of_another_mount() {
    const PAGE: usize = 4096;
    let (here, there) = shared::fresh_dir_on_both();
    fs::write(there.join("f"), vec![b'.'; 256 * PAGE]).unwrap();
    let (file, other) = (open(&here.join("f")), open(&there.join("f")));
    file.write_all_at(&[b'w'; PAGE], 16 * PAGE as u64).unwrap();
    let mut mapping = Mapping::of(&file);
    mapping.bytes()[16 * PAGE] = b'm';
    other.write_all_at(b"x", 0).unwrap();
    other.sync_all().unwrap();

    file.sync_all().unwrap();

    let bytes = fs::read(there.join("f")).unwrap();
    assert_eq!((bytes[0], &bytes[16 * PAGE - 1..][..3]), (b'x', &b".mw"[..]));
}

#[test]
fn a_store_after_a_hand_over_keeps_the_bytes_that_another_mount_syncs() {
    let (meta, other) = shared::own_volume();
    let mount = Mount::start_lasting(&meta, &[]);
    for (name, is_killed) in [("remounted", false), ("killed", true)] {
        fs::write(other.path(name), "..").unwrap();
        let mut mapping = Mapping::of(&open(&mount.path(name)));
        assert_eq!(mapping.bytes(), b"..");
        let writer = open(&other.path(name));
        if is_killed {
            process::signal(mount.serving_pid(), libc::SIGKILL);
        } else {
            mount.remount(&[]).ok("remount");
        }
        mapping.bytes()[0] = b'A';
        writer.write_all_at(b"B", 1).unwrap();
        writer.sync_all().unwrap();
        mapping.sync();
        assert_eq!(fs::read(other.path(name)).unwrap(), b"AB", "{name}");
    }
}

/// The other mount commits faster than a merge can follow.
#[test]
fn a_mapping_and_a_busy_writer_share_one_page() {
    const ROUNDS: u8 = 40;
    let paths = table(8, Some(0xee));
    let mut mapping = Mapping::of(&open(&paths[0]));
    let writer = open(&paths[1]);
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let busy = scope.spawn(|| {
            let mut expected = vec![0xee; 800];
            for count in (0..).take_while(|_| !is_done.load(Relaxed)) {
                let at = count * 7 % expected.len();
                expected[at] = count as u8;
                writer.write_all_at(&expected[at..=at], 800 + at as u64).unwrap();
                writer.sync_all().unwrap();
            }
            expected
        });
        let synced: std::io::Result<()> = (1..=ROUNDS).try_for_each(|round| mapping.store(&[round], round.into()));
        is_done.store(true, Relaxed);
        let theirs = busy.join().unwrap();
        synced.unwrap();
        let bytes = fs::read(&paths[1]).unwrap();
        assert_eq!(bytes[1..=ROUNDS.into()], Vec::from_iter(1..=ROUNDS));
        assert!(bytes[800..] == theirs, "a commit of the mapping has undone a byte");
    });
}

#[test]
fn a_store_after_an_own_fallocate_keeps_the_bytes_that_another_mount_has_synced_before() {
    let paths = table(8, Some(0xee));
    let file = open(&paths[0]);
    let mut mapping = Mapping::of(&file);
    mapping.bytes()[0] = b'A';
    let writer = open(&paths[1]);
    writer.write_all_at(b"B", 1).unwrap();
    writer.sync_all().unwrap();
    nix::fcntl::fallocate(&file, FallocateFlags::empty(), 1 << 20, 10).unwrap();
    mapping.bytes()[2] = b'C';
    mapping.sync();
    assert_eq!(fs::read(&paths[1]).unwrap()[..4], *b"ABC\xee");
}

/// The kernel clears the hole in its page only after the reply, and a neighbour may sync that page before.
#[test]
fn a_hole_stays_although_other_programs_sync_its_page() {
    const SLOT_BYTES: usize = 256;
    const PUNCH_HOLE: FallocateFlags = FallocateFlags::FALLOC_FL_PUNCH_HOLE.union(FallocateFlags::FALLOC_FL_KEEP_SIZE);
    let paths = table(8, Some(0));
    let work = |slot: usize, path: &PathBuf| {
        let file = open(path);
        let mut mapping = Mapping::of(&file);
        let start = slot * SLOT_BYTES;
        for round in 1..=u8::MAX {
            assert_eq!(mapping.bytes()[start], 0, "slot {slot}, round {round}");
            mapping.bytes()[start..][..SLOT_BYTES].fill(round);
            if round % 2 == 0 {
                mapping.sync();
            }
            nix::fcntl::fallocate(&file, PUNCH_HOLE, start as i64, SLOT_BYTES as i64).unwrap();
            mapping.sync();
        }
    };
    std::thread::scope(|scope| {
        for (slot, path) in paths.iter().cycle().take(4).enumerate() {
            scope.spawn(move || work(slot, path));
        }
    });
    assert!(fs::read(&paths[1]).unwrap().iter().all(|byte| *byte == 0));
}

#[test]
fn a_copy_into_a_page_keeps_the_stores_to_its_other_bytes() {
    let paths = table(8, Some(0));
    let source = paths[0].with_file_name("source");
    fs::write(&source, [7; 100]).unwrap();
    let mut mapping = Mapping::of(&open(&paths[0]));
    let count_of = |mapping: &mut Mapping| u64::from_le_bytes(*mapping.bytes().first_chunk().unwrap());
    std::thread::scope(|scope| {
        let copier = scope.spawn(|| {
            let mut target = File::options().write(true).open(&paths[0]).unwrap();
            for _ in 0..50 {
                target.seek(SeekFrom::Start(1000)).unwrap();
                // Between two files, this is copy_file_range(2).
                let copied = std::io::copy(&mut File::open(&source).unwrap().take(100), &mut target);
                assert_eq!(copied.unwrap(), 100);
            }
        });
        for count in (0u64..).take_while(|_| !copier.is_finished()) {
            assert_eq!(count_of(&mut mapping), count);
            mapping.bytes()[..8].copy_from_slice(&(count + 1).to_le_bytes());
            std::thread::sleep(Duration::from_micros(200));
        }
    });
    assert_eq!(mapping.bytes()[1000..1100], [7; 100]);
}
