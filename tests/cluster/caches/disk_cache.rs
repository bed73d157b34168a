//! A cache on disk outlives its mount, and is never wrong.

use crate::security::encryption::size_of;
use holdfast_tests::disk::Disk;
use holdfast_tests::files::files_below;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use holdfast_tests::shell;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

/// A busy machine would take its disk for dead, and a full one would cache nothing.
pub const ALWAYS: &str = "cache-timeout=1m,free-space-ratio=0";

pub fn json(args: &[&str], path: &Path) -> Value {
    let mut command = process::command("holdfast");
    command.args(args).arg(path);
    serde_json::from_str(&process::run(command).ok(args[0]).stdout).expect("JSON")
}

/// How often a mount has asked the object store for data.
fn gets(mount: &Mount) -> u64 {
    json(&["stats", "--json"], &mount.dir)["objects"]["get"]["count"].as_u64().unwrap_or_default()
}

/// Bytes in the cache, and those that can be there.
pub fn cached(path: &Path, how: &str) -> (u64, u64) {
    let told = json(&["warmup", "--json", how], path);
    (told["cached_bytes"].as_u64().expect("a number"), told["bytes"].as_u64().expect("a number"))
}

pub fn bytes(len: usize, seed: usize) -> Vec<u8> {
    (0..len).map(|at| (at / 3 + at / 70_000 + seed) as u8).collect()
}

fn check(mount: &Mount) {
    assert!(fs::read(mount.path("d/large")).expect("reads") == bytes(9_000_000, 0));
    for number in 0..5 {
        assert!(fs::read(mount.path(&format!("d/f{number}"))).expect("reads") == bytes(100_000, number));
    }
}

#[test]
fn a_new_mount_reads_from_disk_what_an_earlier_one_has_written_or_read() {
    let (meta, other) = shared::own_volume();
    let dir = tempfile::tempdir().expect("a directory");
    let caches = format!("{0}/a:{0}/b", dir.path().display());
    let first = Mount::start_with(&meta, &["--cache-dir", &caches, "--cache-size", "1GiB", "-o", ALWAYS]);
    fs::create_dir(first.path("d")).expect("makes");
    fs::write(first.path("d/large"), bytes(9_000_000, 0)).expect("writes");
    (0..5).for_each(|number| fs::write(first.path(&format!("d/f{number}")), bytes(100_000, number)).expect("writes"));
    wait_for("the disk to have it", || {
        let (near, all) = cached(&first.path("d"), "--check");
        (all == 9_500_000 && near == all).then_some(())
    });
    first.umount_when_idle();

    let option = format!("cache-dir={caches},{ALWAYS}");
    let second = Mount::start_with(&meta, &["-o", &option]);
    check(&second);
    assert_eq!(gets(&second), 0, "it is on disk");
    assert_eq!(cached(&second.path("d"), "--evict").1, 9_500_000);
    wait_for("the disk to have nothing", || (cached(&second.path("d"), "--check").0 == 0).then_some(()));
    assert_eq!(cached(&second.path("d"), "--threads=2"), (9_500_000, 9_500_000), "it is read again");
    assert!(gets(&second) > 0);

    // The file that others replace has other objects, and damage is no data.
    fs::write(other.path("d/f1"), bytes(100_000, 77)).expect("writes");
    assert!(fs::read(second.path("d/f1")).expect("reads") == bytes(100_000, 77));
    fs::write(other.path("d/f1"), bytes(100_000, 1)).expect("writes");
    second.umount_when_idle();
    for file in files_below(dir.path()) {
        let mut stored = fs::read(&file).expect("reads");
        stored.iter_mut().skip(5_000).step_by(30_000).for_each(|byte| *byte ^= 1);
        fs::write(&file, stored).expect("writes");
    }
    check(&Mount::start_with(&meta, &["-o", &option]));
}

pub fn mount_with(meta: &str, cache: &Path, more: &[&str]) -> Mount {
    Mount::start_with(meta, &[&["--cache-dir", &cache.to_string_lossy(), "-o", ALWAYS], more].concat())
}

/// A volume with the files that `check` reads.
fn filled() -> String {
    let (meta, mount) = shared::own_volume();
    fs::create_dir(mount.path("d")).expect("makes");
    fs::write(mount.path("d/large"), bytes(9_000_000, 0)).expect("writes");
    (0..5).for_each(|number| fs::write(mount.path(&format!("d/f{number}")), bytes(100_000, number)).expect("writes"));
    mount.umount_when_idle();
    meta
}

fn check_parts(mount: &Mount) {
    let (file, wanted, mut page) =
        (fs::File::open(mount.path("d/large")).expect("opens"), bytes(9_000_000, 0), [0; 4096]);
    for at in [7_000_000, 2_000_000, 5_000_000] {
        file.read_exact_at(&mut page, at as u64).expect("reads");
        assert!(page == wanted[at..at + 4096], "at {at}");
    }
}

#[test]
fn no_read_fails_on_a_disk_that_loses_power_returns_errors_or_is_full() {
    let (meta, cache) = (filled(), process::scratch_dir("cache").join("disk"));
    let disk = Disk::that_tears(&cache, 64);
    let first = mount_with(&meta, &cache, &[]);
    check_parts(&first);
    check(&first);
    wait_for("the cache to write", || (size_of(&cache) > 4_000_000).then_some(()));
    // The names are durable, and the bytes are not.
    fs::File::create(cache.join("other")).and_then(|file| file.sync_all()).expect("syncs");
    disk.cut();
    disk.power_off();
    let second = mount_with(&meta, &cache, &[]);
    check(&second);
    wait_for("a line in the log", || second.log_text().contains("the disk cache fails").then_some(()));
    [first, second].iter().for_each(crate::data::stage::kill);
    disk.power_on(7);
    assert!(files_below(&cache).len() > 1, "files of the cache are left");
    disk.fill(0);
    let third = mount_with(&meta, &cache, &[]);
    check_parts(&third);
    check(&third);
    third.umount_when_idle();
}

#[test]
fn damaged_parts_and_files_of_another_volume_are_never_read() {
    let (meta, cache) = (filled(), process::scratch_dir("cache"));
    // In the magic, in the slots, and in each part.
    for (first, step) in [(0, usize::MAX), (12, 8), (5_000, 30_000)] {
        let mount = mount_with(&meta, &cache, &[]);
        check_parts(&mount);
        wait_for("cached parts", || (size_of(&cache) > 0).then_some(()));
        mount.umount_when_idle();
        for file in files_below(&cache) {
            let mut stored = fs::read(&file).expect("reads");
            stored.iter_mut().skip(first).step_by(step).take(200).for_each(|byte| *byte ^= 1);
            fs::write(&file, stored).expect("writes");
        }
    }
    let mount = mount_with(&meta, &cache, &[]);
    check_parts(&mount);
    check(&mount);
    let small = || files_below(&cache).into_iter().filter(|file| file.to_string_lossy().ends_with("_100000"));
    let own: Vec<_> = wait_for("small files", || (small().count() > 0).then(|| small().collect()));
    mount.umount_when_idle();
    let before: Vec<_> = small().collect();
    let stranger = mount_with(&shared::own_volume().0, &cache, &[]);
    fs::write(stranger.path("f"), bytes(100_000, 99)).expect("writes");
    let foreign = wait_for("the other volume's file", || small().find(|file| !before.contains(file)));
    assert_ne!(foreign.ancestors().nth(2), own[0].ancestors().nth(2), "each volume has its directory");
    own.iter().for_each(|file| assert!(fs::copy(&foreign, file).is_ok()));
    check(&mount_with(&meta, &cache, &[]));
}

#[test]
fn random_reads_need_only_their_own_pages_of_the_cache_to_be_sound() {
    let (meta, cache) = (filled(), process::scratch_dir("cache"));
    let mount = mount_with(&meta, &cache, &[]);
    check(&mount);
    let blocks = || files_below(&cache).into_iter().filter(|file| file.to_string_lossy().ends_with("_4194304"));
    wait_for("cached blocks", || (blocks().count() == 2).then_some(()));
    mount.umount_when_idle();
    // The first page of each part, which `check_parts` does not read. Then each page.
    for (first, step, needs_store) in [(4096, 64 << 10, false), (4097, 4096, true)] {
        for file in blocks() {
            let mut stored = fs::read(&file).expect("reads");
            stored[first..4 << 20].iter_mut().step_by(step).for_each(|byte| *byte ^= 1);
            fs::write(&file, stored).expect("writes");
        }
        let mount = mount_with(&meta, &cache, &[]);
        check_parts(&mount);
        assert_eq!(gets(&mount) > 0, needs_store, "{step}");
        mount.umount_when_idle();
    }
}

#[test]
fn two_mounts_that_fill_one_cache_keep_its_size_together() {
    let (meta, cache) = (shared::own_volume().0, process::scratch_dir("cache"));
    let mounts = [(); 2].map(|()| mount_with(&meta, &cache, &["--cache-size", "4MiB"]));
    // Each alone stays below the size.
    for number in 0..24 {
        fs::write(mounts[number % 2].path(&number.to_string()), bytes(300_000, number)).expect("writes");
    }
    wait_for("an eviction", || (1..5 << 20).contains(&size_of(&cache)).then_some(()));
    for number in 0..24 {
        assert!(fs::read(mounts[1 - number % 2].path(&number.to_string())).expect("reads") == bytes(300_000, number));
    }
}

#[test]
fn a_cache_that_somebody_has_emptied_fills_again_and_a_check_is_no_use_of_it() {
    let (meta, cache) = (shared::own_volume().0, process::scratch_dir("cache"));
    let mount = mount_with(&meta, &cache, &[]);
    let cache_one = |name: &str| {
        fs::write(mount.path(name), bytes(100_000, 0)).expect("writes");
        let is_block = |file: &std::path::PathBuf| file.to_string_lossy().ends_with("_100000");
        wait_for("a cached block", || files_below(&cache).into_iter().find(is_block))
    };
    fs::remove_dir_all(cache_one("first").ancestors().nth(2).expect("the volume's directory")).expect("removes");
    let file = cache_one("second");
    assert_eq!(cached(&mount.path("second"), "--check"), (100_000, 100_000));
    assert_eq!(fs::metadata(file).expect("is there").atime(), 0);
}

#[test]
fn warmup_leaves_no_gap_on_the_disk_and_goes_on_behind_a_wrong_path() {
    let (meta, dir) = (filled(), process::scratch_dir("cache"));
    let (cache, link) = (dir.join("cache"), dir.join("link"));
    let mount = mount_with(&meta, &cache, &[]);
    std::os::unix::fs::symlink(mount.path("d"), &link).expect("links");
    assert_eq!(cached(&link, "--threads=2").1, 9_500_000);
    // The memory still has all of it.
    files_below(&cache).iter().for_each(|file| fs::remove_file(file).expect("removes"));
    let paths = [mount.path("missing"), link.clone()].map(|path| path.display().to_string());
    shared::cluster().holdfast(&["warmup", &paths[0], &paths[1]]).refused(1, "missing");
    assert!(size_of(&cache) > 9_500_000);
    cached(&link, "--evict");
    assert!(size_of(&cache) < 100_000);
}

#[test]
fn the_store_answers_for_a_disk_that_hangs() {
    let (meta, cache) = (filled(), process::scratch_dir("cache"));
    let first = mount_with(&meta, &cache, &[]);
    cached(&first.path("d"), "--threads=2");
    first.umount_when_idle();
    // The open of a pipe waits for a writer.
    let small: Vec<_> =
        files_below(&cache).into_iter().filter(|file| file.to_string_lossy().ends_with("_100000")).collect();
    assert_eq!(small.len(), 5);
    for file in small {
        fs::remove_file(&file).expect("removes");
        nix::unistd::mkfifo(&file, nix::sys::stat::Mode::S_IRWXU).expect("makes");
    }
    // On a disk that is nearly full, the mount would evict the pipes.
    let second = Mount::start_with(&meta, &["--cache-dir", &cache.to_string_lossy(), "-o", "free-space-ratio=0"]);
    check(&second);
    assert_ne!(json(&["stats", "--json"], &second.dir)["cache"]["disk_late"], 0);
    crate::data::stage::kill(&second);
}

#[test]
fn a_frozen_disk_still_serves_what_it_has() {
    let (meta, cache) = (shared::own_volume().0, process::scratch_dir("cache").join("disk"));
    let _disk = Disk::new(&cache, 64);
    let first = mount_with(&meta, &cache, &[]);
    (0..5).for_each(|number| fs::write(first.path(&format!("f{number}")), bytes(100_000, number)).expect("writes"));
    wait_for("the cache to write", || (size_of(&cache) > 500_000).then_some(()));
    first.umount_when_idle();
    let second = mount_with(&meta, &cache, &[]);
    let script = r#"fsfreeze -f "$0" && trap 'fsfreeze -u "$0"' EXIT && timeout 20 cat "$1"/f? >/dev/null"#;
    let mut frozen = std::process::Command::new("bash");
    frozen.args(shell::script("-c", script)).arg(&cache).arg(&second.dir);
    process::run(frozen).ok("reads");
    assert_eq!(gets(&second), 0);
    second.umount_when_idle();
}
