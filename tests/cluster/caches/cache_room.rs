//! The cache on disk keeps its size at every moment, shares its disk with other volumes, and never touches a stage.

use crate::caches::disk_cache::{bytes, cached, mount_with};
use crate::security::encryption::size_of;
use holdfast_tests::disk::Disk;
use holdfast_tests::files::files_below;
use holdfast_tests::mount::{Mount, detach};
use holdfast_tests::process::{self, Leftover, wait_for};
use holdfast_tests::shared;
use std::fs;

const MIB: usize = 1 << 20;

/// Writes files of 1 MiB into a new directory.
pub fn fill(mount: &Mount, dir: &str, count: usize) {
    fs::create_dir(mount.path(dir)).expect("makes");
    let content = bytes(MIB, 0);
    (0..count).for_each(|number| fs::write(mount.path(&format!("{dir}/{number}")), &content).expect("writes"));
}

#[test]
fn mounts_that_read_much_more_than_their_cache_never_exceed_its_size() {
    let ((meta, writer), cache) = (shared::own_volume(), process::scratch_dir("cache"));
    fill(&writer, "d", 24);
    let mounts = [(); 6].map(|()| mount_with(&meta, &cache, &["--cache-size", "9MiB"]));
    let paths = |mount: usize| (mount..24).step_by(6).map(move |number| format!("d/{number}"));
    // One after the other, and each adds too little to suspect a full cache. A warmup waits for the disk.
    for (number, mount) in mounts.iter().enumerate() {
        let mut warmup = process::command("holdfast");
        warmup.arg("warmup").args(paths(number).take(2).map(|path| mount.path(&path)));
        process::run(warmup);
    }
    assert!((6 << 20..=9 << 20).contains(&size_of(&cache)), "{} bytes in a cache of 9 MiB", size_of(&cache));
    let mut peak = 0;
    std::thread::scope(|scope| {
        let mounts = &mounts;
        let read = move |mount: usize| {
            paths(mount).for_each(|path| assert_eq!(fs::read(mounts[mount].path(&path)).expect("reads").len(), MIB));
        };
        let readers = [0, 1, 2, 3, 4, 5].map(|mount| scope.spawn(move || read(mount)));
        while !readers.iter().all(|reader| reader.is_finished()) {
            peak = peak.max(size_of(&cache));
            std::thread::sleep(std::time::Duration::from_millis(2));
        }
    });
    mounts.iter().for_each(Mount::umount_when_idle);
    let peak = peak.max(size_of(&cache));
    // A count may miss a file that gets its name just then.
    assert!((4 << 20..=11 << 20).contains(&peak), "{peak} bytes in a cache of 9 MiB");
}

#[test]
fn an_unused_volume_gives_up_its_cache_and_nothing_else_is_removed() {
    let cache = process::scratch_dir("cache").join("disk");
    let disk = Disk::new(&cache, 48);
    let options = format!("cache-dir={},cache-timeout=1m,free-space-ratio=0.2", cache.display());
    let old = Mount::start_with(&shared::own_volume().0, &["-o", &options]);
    fill(&old, "d", 24);
    cached(&old.path("d"), "--threads=2");
    old.umount_when_idle();
    let block = files_below(&cache).into_iter().find(|file| file.to_string_lossy().ends_with("_1048576"));
    let volume = block.as_deref().and_then(|block| block.ancestors().nth(2)).expect("the volume's directory");
    // The oldest files of the disk, with names like those of a cache.
    let staged = volume.with_extension("stage");
    let kept =
        [staged.join("0/7-9_0_5"), staged.join("10/9_0_5"), cache.join("other/09/9_0_5"), volume.join("09/notes")];
    for path in &kept {
        fs::create_dir_all(path.parent().expect("a directory")).expect("makes");
        fs::write(path, "only!").expect("writes");
        fs::File::open(path).and_then(|file| file.set_modified(std::time::UNIX_EPOCH)).expect("sets the time");
    }
    std::os::unix::fs::symlink(&staged, cache.join("f".repeat(32))).expect("links");

    let meta = shared::own_volume().0;
    let new = Mount::start_with(&meta, &["-o", &options]);
    fill(&new, "d", 16);
    assert_eq!(cached(&new.path("d"), "--threads=2"), (16 << 20, 16 << 20));
    new.umount_when_idle();
    let new = Mount::start_with(&meta, &["-o", &options]);
    assert_eq!(cached(&new.path("d"), "--check"), (16 << 20, 16 << 20));

    // Other data needs the disk, while the mount does nothing.
    disk.fill(1 << 20);
    wait_for("room for others", || (disk.free_bytes() > 6 << 20).then_some(()));
    new.umount_when_idle();
    kept.iter().for_each(|path| assert_eq!(fs::read(path).expect("is still there"), b"only!"));
}

#[test]
fn a_cache_whose_directory_was_removed_comes_back_but_not_on_another_disk() {
    let (meta, ssd) = (shared::own_volume().0, process::scratch_dir("cache").join("ssd"));
    fs::create_dir(&ssd).expect("makes");
    let mut tmpfs = std::process::Command::new("mount");
    tmpfs.args(["-t", "tmpfs", "tmpfs"]).arg(&ssd);
    process::run(tmpfs).ok("mount");
    process::register(Leftover::Mount(ssd.clone()));
    let mount = mount_with(&meta, &ssd.join("a/cache"), &[]);
    for round in ["first", "second"] {
        fill(&mount, round, 1);
        assert_eq!(cached(&mount.path(round), "--threads=1"), (1 << 20, 1 << 20));
        assert!(size_of(&ssd) > 1 << 20, "{round}");
        wait_for("the removal", || fs::remove_dir_all(ssd.join("a")).ok());
    }
    detach(&ssd);
    fill(&mount, "third", 1);
    wait_for("a line in the log", || mount.log_text().contains("its disk is not mounted").then_some(()));
    assert!(!ssd.join("a").exists());
}

#[test]
fn a_cache_in_the_volume_itself_is_refused_however_it_is_named() {
    let ((meta, other), dir) = (shared::own_volume(), process::scratch_dir("cache"));
    let mount = Mount::start(&meta);
    mount.umount_when_idle();
    std::os::unix::fs::symlink(mount.path("later"), dir.join("link")).expect("links");
    let back = dir.join("missing/../..").join(mount.dir.file_name().expect("a name"));
    for cache in [mount.dir.clone(), mount.path(".cache/a"), dir.join("link/a"), back, other.path("cache")] {
        let both = format!("{}:{}", dir.join("good").display(), cache.display());
        mount.try_again(&meta, &["--cache-dir", &both]).refused(2, "in the volume itself");
    }
    assert_eq!(fs::read_dir(&mount.dir).expect("lists").count(), 0);
}
