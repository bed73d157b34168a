//! Sparse files: holes read as zeros, are filled piece by piece, and use no space in st_blocks.

use crate::stat;
use holdfast_tests::fs::Fs;
use holdfast_tests::process::wait_for;
use holdfast_tests::shared;
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::process::Command;

on_both!(
    holes_read_as_zeros,
    holes_are_filled_in_any_order,
    a_file_of_one_hole_is_all_zeros,
    written_zeros_are_no_hole
);

fn holes_read_as_zeros(fs: &dyn Fs) {
    fs.create("f", 0o644, true).unwrap();
    let spots = [1_000_000_u64, 70 << 20, 200 << 20];
    for spot in spots {
        fs.write("f", spot, b"island").unwrap();
    }
    for spot in spots {
        assert_eq!(fs.read("f", spot - 4, 14).unwrap()[..10], *b"\0\0\0\0island");
    }
    assert_eq!(fs.read("f", 100 << 20, 100_000), Ok(vec![0; 100_000]));
    assert_eq!(stat(fs, "f").size, (200 << 20) + 6);
}

fn holes_are_filled_in_any_order(fs: &dyn Fs) {
    fs.create("f", 0o644, true).unwrap();
    let mut expected = vec![0_u8; 100 * 1000];
    for step in 0..100_usize {
        let piece = step * 37 % 100;
        expected[piece * 1000..(piece + 1) * 1000].fill(piece as u8 + 1);
        fs.write("f", piece as u64 * 1000, &[piece as u8 + 1; 1000]).unwrap();
    }
    assert!(fs.read("f", 0, 200_000).unwrap() == expected);
}

fn a_file_of_one_hole_is_all_zeros(fs: &dyn Fs) {
    fs.create("f", 0o644, true).unwrap();
    fs.truncate("f", 1 << 40).unwrap();
    assert_eq!(fs.read("f", (1 << 40) - 10, 100), Ok(vec![0; 10]));
    assert_eq!(fs.read("f", 1 << 39, 5000), Ok(vec![0; 5000]));
}

/// Bytes of data in a file, as du(1) counts them.
fn used(path: &Path) -> u64 {
    fs::metadata(path).unwrap().blocks() * 512
}

fn sparse_file(path: &Path) {
    let file = File::create(path).unwrap();
    file.set_len(64 << 20).unwrap();
    file.write_all_at(&[7; 4096], 5000 * 4096).unwrap();
}

#[test]
fn holes_use_no_space_and_tar_leaves_them_out() {
    let (here, there) = shared::fresh_dir_on_both();
    sparse_file(&here.join("f"));
    for dir in [&here, &there] {
        // The kernel reports the last close of a file a moment later.
        wait_for("the file to show its holes", || (used(&dir.join("f")) == 4096).then_some(()));
        let tar = Command::new("tar").arg("-C").arg(dir).args(["-cSf", "-", "f"]).output().unwrap();
        assert!(tar.status.success() && tar.stdout.len() < 100_000, "{} bytes", tar.stdout.len());
        assert_eq!(used(&dir.join("f")), 4096);
    }
    // What was written fills the hole, on the mount that wrote it and on the other.
    File::options().write(true).open(there.join("f")).unwrap().write_all_at(&[7; 100_000], 5001 * 4096).unwrap();
    for dir in [&there, &here] {
        wait_for("the file to show its data", || (used(&dir.join("f")) == 104_448).then_some(()));
    }
    File::create(here.join("f")).unwrap().write_all_at(&vec![1; 3 << 20], 0).unwrap();
    assert_eq!((used(&here.join("f")), used(&there.join("f"))), (3 << 20, 3 << 20));
}

#[test]
fn a_hole_that_a_mapping_has_filled_is_copied() {
    let path = shared::fresh_dir().join("f");
    sparse_file(&path);
    let file = File::options().read(true).write(true).open(&path).unwrap();
    let (all, shared) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_SHARED);
    // SAFETY: the file is as long as its mapping, and nobody truncates it. The written byte is within the mapping.
    let map = unsafe { libc::mmap(std::ptr::null_mut(), 1 << 20, all, shared, file.as_raw_fd(), 0).cast::<u8>() };
    assert_ne!(map.cast(), libc::MAP_FAILED);
    // SAFETY: as above.
    unsafe { map.add(500_000).write_volatile(7) };
    drop(file);
    assert_eq!(used(&path), 64 << 20, "only the kernel knows the byte");
    let copy = std::env::temp_dir().join(format!("holdfast-copy-{}", std::process::id()));
    assert!(Command::new("cp").args([&path, &copy]).status().unwrap().success());
    let mut byte = [0];
    File::open(&copy).unwrap().read_exact_at(&mut byte, 500_000).unwrap();
    fs::remove_file(&copy).unwrap();
    // SAFETY: nobody uses the mapping any more.
    unsafe { libc::munmap(map.cast(), 1 << 20) };
    assert_eq!(byte, [7]);
}

#[test]
fn files_without_holes_cost_no_question() {
    const FILES: usize = 20;
    let (_, mount) = shared::own_volume();
    let asked = || mount.asked_count(&["lookup", "getattr", "readdir"]);
    // On a busy machine a lease may run out now and then.
    wait_for("new files whose size costs no question", || {
        fs::create_dir(mount.path("d")).unwrap();
        let paths: Vec<_> = (0..FILES).map(|number| mount.path(&format!("d/f{number}"))).collect();
        paths.iter().for_each(|path| fs::write(path, vec![1; 200_000]).unwrap());
        let before = asked();
        paths.iter().for_each(|path| assert!(used(path) >= 200_000));
        let told = asked() - before;
        fs::remove_dir_all(mount.path("d")).unwrap();
        (told < FILES as u64 / 2).then_some(())
    });
}

#[test]
fn holes_count_as_data_in_files_below_128_kib() {
    const LIMIT: u64 = 128 << 10;
    let (here, there) = shared::fresh_dir_on_both();
    File::create(here.join("below")).unwrap().set_len(LIMIT - 512).unwrap();
    File::create(here.join("at")).unwrap().set_len(LIMIT).unwrap();
    assert_eq!(used(&there.join("below")), LIMIT - 512);
    assert!(used(&there.join("at")) <= 512);
}

fn written_zeros_are_no_hole(fs: &dyn Fs) {
    fs.create("f", 0o644, true).unwrap();
    fs.write("f", 0, &vec![0; 300_000]).unwrap();
    assert_eq!(fs.seek("f", 0, libc::SEEK_DATA), Ok(0));
    assert_eq!(fs.seek("f", 0, libc::SEEK_HOLE), Ok(300_000));
}
