//! A full volume, quota or store is a passing state: accepted writes stay, and what makes room works.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::disk::Disk;
use holdfast_tests::files::files_below;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const MIB: usize = 1 << 20;

fn one_node() -> Cluster {
    Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() })
}

fn log(path: &Path) -> File {
    File::options().create(true).append(true).open(path).unwrap()
}

fn lacks_room<T>(result: io::Result<T>) -> bool {
    result.is_err_and(|error| matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT)))
}

/// Returns the bytes that were accepted.
fn fill(path: &Path) -> usize {
    let (mut file, mut accepted) = (log(path), 0);
    loop {
        match file.write(&vec![7; MIB / 4]) {
            Ok(len) => accepted += len,
            refused => break assert!(lacks_room(refused)),
        }
    }
    accepted
}

#[test]
fn a_log_outlives_each_limit_that_another_mount_reaches() {
    let cluster = one_node();
    let limits: [&[&str]; 3] = [&["config"], &["quota", "set", "--path", "/d"], &["quota", "set", "--uid", "0"]];
    for (number, limit) in limits.into_iter().enumerate() {
        let meta = cluster.format(&format!("limit{number}"));
        let (service, job) = (Mount::start(&meta), Mount::start(&meta));
        fs::create_dir(job.path("d")).unwrap();
        cluster.holdfast(&[limit, &[&meta, "--capacity", "4MiB"]].concat()).ok("the limit");
        let mut file = log(&service.path("d/log"));
        file.write_all(b"accepted\n").unwrap();
        assert!(fill(&job.path("d/huge")) <= 4 * MIB);
        // As a child that has inherited it.
        drop(file.try_clone().unwrap());
        assert_eq!(fs::read(job.path("d/log")).unwrap(), b"accepted\n");
        wait_for("a refusal", || lacks_room(file.write(b"-")).then_some(()));
        file.set_len(0).unwrap();
        fs::remove_file(job.path("d/huge")).unwrap();
        wait_for("room", || file.write_all(b"goes on\n").ok());
        file.sync_all().unwrap();
        assert_eq!(fs::read(job.path("d/log")).unwrap(), b"goes on\n");
    }
}

#[test]
fn writers_keep_all_that_was_accepted_and_exceed_a_limit_by_the_shares_of_other_mounts() {
    let cluster = one_node();
    for count in [1, 3] {
        let meta = cluster.format(&format!("shares{count}"));
        cluster.holdfast(&["config", &meta, "--capacity", "32MiB"]).ok("config");
        let mounts: Vec<_> = (0..count).map(|_| Mount::start(&meta)).collect();
        let writers = [0, 1, 2]
            .map(|n| mounts[n % count].path(&n.to_string()))
            .map(|path| std::thread::spawn(move || fill(&path)));
        let accepted = writers.map(|writer| writer.join().unwrap());
        assert_eq!(["0", "1", "2"].map(|name| fs::read(mounts[0].path(name)).unwrap().len()), accepted);
        assert!(accepted.iter().sum::<usize>() <= (32 + 2 * (count - 1)) * MIB, "{accepted:?}");
    }
}

/// A volume whose objects are on a disk of their own.
fn small_store(cluster: &Cluster) -> (Disk, String) {
    let (disk, meta) = (Disk::new(&process::scratch_dir("store").join("disk"), 64), cluster.meta("small"));
    let bucket = disk.dir.join("objects");
    cluster.holdfast(&["format", &meta, "--storage", "file", "--bucket", bucket.to_str().unwrap()]).ok("format");
    (disk, meta)
}

#[test]
fn data_waits_for_room_in_the_store_unless_it_is_removed_or_overwritten() {
    let cluster = one_node();
    let (disk, meta) = small_store(&cluster);
    let (mount, other) = (Mount::start_lasting(&meta, &[]), Mount::start(&meta));
    let names = ["open", "emptied", "closed", "removed", "overwritten"];
    let files = names.map(|name| File::create(mount.path(name)).unwrap());
    disk.fill(MIB as u64);
    files.iter().for_each(|mut file| file.write_all(&vec![1; 3 * MIB]).unwrap());
    let [mut open, emptied, closed @ ..] = files;
    assert!(lacks_room(open.sync_all()) && lacks_room(open.write(b"more")));
    drop((closed, open.try_clone().unwrap()));
    emptied.set_len(0).and_then(|()| emptied.sync_all()).unwrap();
    fs::remove_file(mount.path("removed")).unwrap();
    mount.remount(&[]).ok("remount");
    fs::write(other.path("overwritten"), "later").unwrap();
    assert!(fs::read(mount.path("closed")).unwrap() == vec![1; 3 * MIB]);

    disk.empty();
    wait_for("room", || open.write_all(&[1]).ok());
    drop((open, emptied));
    let unmounted = wait_for("an idle mount", || Some(mount.umount()).filter(|ended| !ended.stderr.contains("busy")));
    unmounted.ok("data that gives way is no loss");
    let found = ["open", "emptied", "closed", "overwritten"].map(|name| fs::read(other.path(name)).unwrap());
    assert!(
        found == [vec![1; 3 * MIB + 1], vec![], vec![1; 3 * MIB], b"later".to_vec()],
        "{:?}",
        found.map(|bytes| bytes.len())
    );
}

#[test]
fn truncations_of_data_that_waits_for_the_store_leave_what_they_leave_in_a_local_file() {
    let cluster = one_node();
    let (disk, meta) = small_store(&cluster);
    let (other, local) = (Mount::start(&meta), process::scratch_dir("local"));
    for (seed, flags) in [(1, &[][..]), (2, &["--writeback"])] {
        let (mount, mut dice) = (Mount::start_lasting(&meta, flags), StdRng::seed_from_u64(seed));
        let names: Vec<_> = (0..12).map(|number| format!("{seed}-{number}")).collect();
        let mut files = Vec::new();
        // The first block of the first file still fits.
        disk.fill(5 * MIB as u64);
        for (number, name) in names.iter().enumerate() {
            let open = |path| File::options().create(true).write(true).append(number % 3 == 1).open(path).unwrap();
            let both = [mount.path(name), local.join(name)].map(open);
            for byte in 1..6 {
                let (at, len) = (dice.random_range(0..MIB as u64), dice.random_range(1..400_000));
                let (at, len) = if (number, byte) == (0, 1) { (0, 7 * MIB) } else { (at, len) };
                both.iter().for_each(|file| file.write_all_at(&vec![byte; len], at).unwrap());
            }
            files.push(both);
        }
        for (name, both) in names.iter().zip(&files).cycle().take(3 * names.len()) {
            let size = both[1].metadata().unwrap().len() * dice.random_range(50..80) / 100;
            both.iter().for_each(|file| file.set_len(size).expect(name));
            assert!(fs::read(mount.path(name)).unwrap() == fs::read(local.join(name)).unwrap(), "{name}");
        }
        mount.remount(&[]).ok("remount");
        disk.empty();
        for (name, [file, _]) in names.iter().zip(files) {
            wait_for("room", || file.sync_all().ok());
            assert!(fs::read(other.path(name)).unwrap() == fs::read(local.join(name)).unwrap(), "{name}");
        }
    }
}

#[test]
fn a_removal_with_writeback_makes_room_for_an_overwrite_before_it() {
    let cluster = one_node();
    let (disk, meta) = small_store(&cluster);
    let mount = Mount::start_with(&meta, &["--writeback"]);
    fs::create_dir(mount.path("d")).unwrap();
    for (name, len) in [("d/large", 12 * MIB), ("d/file", 2 * MIB)] {
        fs::write(mount.path(name), vec![1; len]).unwrap();
    }
    let mut file = File::options().write(true).open(mount.path("d/file")).unwrap();
    file.sync_all().unwrap();
    disk.fill(MIB as u64);
    file.write_all(&vec![2; 2 * MIB]).unwrap();
    drop(file.try_clone().unwrap());
    fs::remove_file(mount.path("d/large")).unwrap();
    wait_for("room", || file.sync_all().ok());
    assert!(fs::read(Mount::start(&meta).path("d/file")).unwrap() == vec![2; 2 * MIB]);
}

#[test]
fn no_fsync_succeeds_after_pages_of_a_mapping_found_no_room() {
    let cluster = one_node();
    let (disk, meta) = small_store(&cluster);
    let mount = Mount::start_with(&meta, &["--buffer-size", "32MiB"]);
    let file = File::create(mount.path("mapped")).unwrap();
    file.set_len(40 * MIB as u64).unwrap();
    disk.fill(MIB as u64);
    let program = "import mmap, os, sys; m = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 0); m[:] = b'1' * len(m)";
    let mut python = Command::new("sh");
    python.args(["-c", r#"python3 -c "$0" "$1"; exit"#, program]).arg(mount.path("mapped"));
    // If the kernel writes pages back before the program has ended, it meets the loss at its next page.
    let ended = process::run_within(python, Duration::from_secs(300));
    assert!([Some(0), Some(128 + libc::SIGBUS)].contains(&ended.code), "{ended:?}");
    assert!(file.sync_all().is_err());
    disk.empty();
    // The kernel tells of a failed write-back only once.
    assert_eq!(file.sync_all().map_err(|error| error.raw_os_error()), Err(Some(libc::EIO)));
}

#[test]
fn removals_empty_a_full_store() {
    let cluster = one_node();
    let (disk, meta) = small_store(&cluster);
    disk.fill(16 * MIB as u64);
    for flags in [&[][..], &["--writeback"]] {
        let mount = Mount::start_with(&meta, flags);
        for len in [MIB, 24 * MIB] {
            fs::create_dir(mount.path("d")).unwrap();
            wait_for("room", || fs::write(mount.path("d/first"), "x").ok());
            let write = |number| fs::write(mount.path(&format!("d/{number}")), vec![1; len]);
            assert!(lacks_room((0..).try_for_each(write)));
            fs::remove_dir_all(mount.path("d")).unwrap();
            let stored = || {
                files_below(&disk.dir.join("objects")).iter().flat_map(fs::metadata).map(|file| file.len()).sum::<u64>()
            };
            wait_for("the objects to go", || (stored() < MIB as u64).then_some(()));
        }
        wait_for("room", || fs::write(mount.path("last"), "x").ok());
        mount.umount_when_idle();
    }
}
