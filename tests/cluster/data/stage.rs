//! With `--stage-size`, written data waits on the client's disk. It survives the client, and harms nobody's writes.

use crate::caches::disk_cache::{bytes, json};
use crate::monitoring::page;
use crate::security::encryption::{contains, new_key};
use holdfast_tests::disk::Disk;
use holdfast_tests::files::{files_below, object_count, write_alone};
use holdfast_tests::mount::{self, Mount};
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use holdfast_tests::shell;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Two blocks.
const LEN: usize = 5_000_000;

/// A volume whose store can go away, and the directory of its cache.
pub struct Setup {
    pub meta: String,
    pub bucket: PathBuf,
    pub cache: PathBuf,
}

impl Setup {
    pub fn new(volume: &str, more: &[&str]) -> Setup {
        let meta = crate::security::encryption::format(shared::cluster(), volume, more);
        Setup { meta, bucket: shared::cluster().bucket(volume), cache: process::scratch_dir("stage").join("cache") }
    }

    pub fn mount(&self, options: &str) -> Mount {
        let cache = format!("writeback,cache-dir={},free-space-ratio=0,{options}", self.cache.display());
        Mount::start_with(&self.meta, &["-o", &cache])
    }

    pub fn without_store<T>(&self, work: impl FnOnce() -> T) -> T {
        let away = self.bucket.with_extension("away");
        fs::rename(&self.bucket, &away).expect("renames");
        let result = work();
        fs::rename(&away, &self.bucket).expect("renames");
        result
    }

    pub fn staged_files(&self) -> Vec<PathBuf> {
        files_below(&self.cache).into_iter().filter(|file| file.to_string_lossy().contains(".stage/")).collect()
    }

    fn is_sound(&self) {
        shared::cluster().holdfast(&["fsck", &self.meta, "--deep"]).ok("fsck");
    }
}

fn staged_bytes(mount: &Mount) -> usize {
    json(&["stats", "--json"], &mount.dir)["staged"]["bytes"].as_u64().expect("a number") as usize
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// kill -9. Returns when the process has closed its files.
pub fn kill(mount: &Mount) {
    let pid = mount.pid().expect("it is served");
    process::signal(pid, libc::SIGKILL);
    let threads = || fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
    let lives = || fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|status| !status.contains("zombie"));
    wait_for("the mount to end", || (threads() <= 1 && !lives()).then_some(()));
    mount::detach(&mount.dir);
}

#[test]
fn closed_files_survive_a_power_loss_and_their_late_upload_overwrites_nobody() {
    let setup = Setup::new("staged-crash", &[]);
    let disk = Disk::new(&setup.cache, 64);
    let (writer, other) = (setup.mount("stage-size=1G"), Mount::start(&setup.meta));
    setup.without_store(|| {
        fs::create_dir(writer.path("d")).expect("makes");
        for name in ["d/kept", "d/patched", "d/replaced"] {
            write_alone(writer.path(name), bytes(LEN, 1));
        }
        disk.power_off();
        kill(&writer);
    });
    disk.power_on(1);
    assert_eq!((object_count(&setup.bucket), setup.staged_files().len()), (0, 6));
    write_alone(other.path("d/replaced"), bytes(100_000, 2));
    let patched = File::options().write(true).open(other.path("d/patched"));
    patched.and_then(|mut file| file.write_all(&[7; 8192])).expect("writes");
    let impatient = Mount::start_with(&setup.meta, &["--stage-wait", "0"]);
    assert_eq!(fs::read(impatient.path("d/kept")).expect_err("no wrong bytes").raw_os_error(), Some(libc::EIO));
    assert!(impatient.log_text().contains("may still be on the disk"));
    let kept = other.path("d/kept");
    let reader = process::spawn_with_own_fds(move || fs::read(kept));
    let misses = || json(&["stats", "--json"], &other.dir)["cache"]["misses"].as_u64();
    wait_for("the reader to ask again and again", || (misses() > Some(8)).then_some(()));

    setup.mount("stage-size=0").umount_when_idle();
    assert!(reader.join().expect("ends").expect("has waited") == bytes(LEN, 1));
    assert!(fs::read(impatient.path("d/replaced")).expect("reads") == bytes(100_000, 2));
    assert!(fs::read(impatient.path("d/patched")).expect("reads") == [&[7; 8192], &bytes(LEN, 1)[8192..]].concat());
    assert_eq!(setup.staged_files(), [""; 0].map(PathBuf::from));
    setup.is_sound();
}

#[test]
fn a_sync_and_a_rename_over_another_file_wait_for_the_store() {
    let setup = Setup::new("staged-sync", &[]);
    let writer = setup.mount("stage-size=1G");
    // Each call has a directory of its own, so that none waits for another in the kernel.
    let calls: [fn(&Path) -> io::Result<()>; 5] = [
        |dir| sync(&dir.join("new")),
        sync,
        |dir| fs::rename(dir.join("new"), dir.join("old")),
        |dir| fs::rename(dir.join("copy"), dir.join("old")),
        |dir| {
            let [from, to] = ["new", "clone"].map(|name| dir.join(name).display().to_string());
            shared::cluster().holdfast(&["clone", &from, &to]).ok("clone");
            Ok(())
        },
    ];
    let dirs = [0, 1, 2, 3, 4].map(|number| writer.path(&number.to_string()));
    let data = bytes(300_000, 1);
    for dir in &dirs {
        fs::create_dir(dir).expect("makes");
        write_alone(dir.join("old"), b"old".to_vec());
    }
    let callers = setup.without_store(|| {
        for dir in &dirs {
            write_alone(dir.join("first"), data.clone());
            fs::rename(dir.join("first"), dir.join("new")).expect("replaces nothing");
            json(&["warmup", "--json", "--evict"], &dir.join("new"));
            assert!(fs::read(dir.join("new")).expect("reads from the stage") == data);
            fs::copy(dir.join("new"), dir.join("copy")).expect("copies");
        }
        assert_eq!(staged_bytes(&writer), 2 * dirs.len() * data.len());
        let start = |(call, dir): (fn(&Path) -> io::Result<()>, PathBuf)| std::thread::spawn(move || call(&dir));
        let callers: Vec<_> = calls.into_iter().zip(dirs.clone()).map(start).collect();
        std::thread::sleep(Duration::from_secs(4));
        assert_eq!(callers.iter().position(|caller| caller.is_finished()), None);
        callers
    });
    callers.into_iter().for_each(|caller| caller.join().expect("no panic").expect("succeeds"));
    assert_eq!((staged_bytes(&writer), object_count(&setup.bucket) >= 2 * dirs.len()), (0, true));
    let other = Mount::start_with(&setup.meta, &["--stage-wait", "0"]);
    for name in ["0/new", "2/old", "3/old", "4/clone"] {
        assert!(fs::read(other.path(name)).expect("reads") == data, "{name}");
    }
}

#[test]
fn overwrites_and_data_beyond_the_size_or_the_disk_go_to_the_store() {
    let setup = Setup::new("staged-bounds", &["--block-size", "1MiB"]);
    let disk = Disk::new(&setup.cache, 64);
    let writer = setup.mount("stage-size=2MiB,cache-partial-only");
    write_alone(writer.path("f"), bytes(1 << 20, 1));
    sync(&writer.path("f")).expect("syncs");
    let (path, log) = (writer.path("f"), writer.log.clone());
    // Its close waits for the store.
    let overwrite = move || File::options().write(true).open(path)?.write_all(&bytes(1 << 20, 2));
    let refused = |count| {
        let log = fs::read_to_string(&log).expect("reads");
        let keys =
            log.lines().filter(|line| line.contains("upload failed")).filter_map(|line| line.split("key=").nth(1));
        (keys.filter_map(|rest| rest.split(' ').next()).collect::<std::collections::BTreeSet<_>>().len() >= count)
            .then_some(())
    };
    let overwriter = setup.without_store(|| {
        let overwriter = process::spawn_with_own_fds(overwrite);
        wait_for("an upload past the stage", || refused(1));
        assert_eq!(staged_bytes(&writer), 0);
        overwriter
    });
    overwriter.join().expect("ends").expect("writes");
    sync(&writer.path("f")).expect("syncs");
    let path = writer.path("g");
    let large = setup.without_store(|| {
        let large = std::thread::spawn(move || write_alone(path, bytes(3 << 20, 3)));
        wait_for("another upload past the stage", || refused(2));
        wait_for("a full stage", || (staged_bytes(&writer) == 2 << 20).then_some(()));
        large
    });
    large.join().expect("ends");
    wait_for("a sync", || sync(&writer.dir).ok());
    disk.sync();
    disk.fill(0);
    write_alone(writer.path("h"), bytes(LEN, 4));
    writer.umount_when_idle();
    assert!(writer.log_text().contains("the stage cannot use this disk"));
    let other = Mount::start(&setup.meta);
    for (name, len, seed) in [("f", 1 << 20, 2), ("g", 3 << 20, 3), ("h", LEN, 4)] {
        assert!(fs::read(other.path(name)).expect("reads") == bytes(len, seed), "{name}");
    }
    writer.try_again(&setup.meta, &["--stage-size", "1G"]).refused(2, "needs --writeback and --cache-dir");
}

#[test]
fn a_file_that_is_removed_leaves_the_stage_without_an_upload() {
    let setup = Setup::new("staged-removed", &["--block-size", "1MiB"]);
    let writer = setup.mount("stage-size=1G,max-uploads=1");
    setup.without_store(|| {
        write_alone(writer.path("f"), bytes(4 << 20, 1));
        fs::remove_file(writer.path("f")).expect("removes");
        wait_for("all blocks to go but the one in upload", || (setup.staged_files().len() == 1).then_some(()));
    });
    wait_for("that one to go too", || (staged_bytes(&writer) == 0 && object_count(&setup.bucket) == 0).then_some(()));
}

#[test]
fn the_stage_is_encrypted_and_a_flipped_bit_is_a_loss_that_everybody_hears_of() {
    let key = process::scratch_dir("key").join("key");
    new_key(&key, "");
    let setup = Setup::new("staged-sealed", &["--encrypt-key", &key.to_string_lossy(), "--compress", "zstd"]);
    let options = format!("stage-size=1G,stage-wait=0,encrypt-key={}", key.display());
    let (first, second, text) = (setup.mount(&options), setup.mount(&options), "a secret. ".repeat(30_001));
    setup.without_store(|| {
        write_alone(first.path("damaged"), text.clone().into());
        kill(&first);
        let [file] = &setup.staged_files()[..] else { panic!("one block") };
        let mut stored = fs::read(file).expect("reads");
        stored[100_000] ^= 1;
        fs::write(file, stored).expect("writes");
        write_alone(second.path("whole"), text.clone().into());
        kill(&second);
    });
    assert!(setup.staged_files().len() == 2 && !contains(&setup.cache, "a secret"));
    let third = setup.mount(&options);
    sync(&third.path("whole")).expect("syncs");
    assert!(sync(&third.path("damaged")).is_err() && fs::read(third.path("damaged")).is_err());
    assert!(third.log_text().contains("this part of the file is lost"));
    let dashboard = format!("http://127.0.0.1:{}/status.json", shared::cluster().node(1).admin_port);
    let ino = third.path("damaged").metadata().unwrap().ino();
    let finding = format!(r#"lost data of inode {ino} in volume \"staged-sealed\""#);
    wait_for("the record of the loss", || page::get(&dashboard).contains(&finding).then_some(()));
    let other = Mount::start_with(&setup.meta, &["--encrypt-key", &key.to_string_lossy()]);
    assert!(fs::read_to_string(other.path("whole")).expect("reads") == text);
    assert!(!contains(&setup.cache, "a secret") && object_count(&setup.bucket) == 1);
    assert!(fs::rename(third.path("damaged"), third.path("whole")).is_err(), "it replaces no sound file");
    write_alone(third.path("damaged"), text.into());
    sync(&third.path("damaged")).expect("is written again");
}

#[test]
fn blocks_are_uploaded_when_their_disk_answers_again() {
    let setup = Setup::new("staged-unread", &[]);
    let writer = setup.mount("stage-size=1G");
    let file = setup.without_store(|| {
        write_alone(writer.path("f"), bytes(300_000, 1));
        kill(&writer);
        setup.staged_files().pop().expect("a block")
    });
    // Each open of this link fails.
    let aside = setup.cache.with_extension("aside");
    fs::rename(&file, &aside).and_then(|()| std::os::unix::fs::symlink(&file, &file)).expect("replaces it");
    let next = setup.mount("stage-size=1G");
    assert!(sync(&next.path("f")).is_err());
    fs::rename(&aside, &file).expect("renames");
    wait_for("the upload", || sync(&next.path("f")).ok());
    setup.is_sound();
}

#[test]
fn a_disk_that_dies_fails_only_its_own_files_and_a_later_mount_saves_them() {
    let setup = Setup::new("staged-dead", &[]);
    let disk = Disk::new(&setup.cache, 64);
    let writer = setup.mount("stage-size=1G,max-uploads=1");
    setup.without_store(|| {
        write_alone(writer.path("staged"), bytes(LEN, 1));
        disk.power_off();
    });
    write_alone(writer.path("later"), bytes(LEN, 2));
    wait_for("a sync of another file", || sync(&writer.path("later")).ok());
    assert!(sync(&writer.path("staged")).is_err());
    kill(&writer);
    disk.power_on(1);
    setup.mount("stage-size=0").umount_when_idle();
    assert!(fs::read(Mount::start(&setup.meta).path("staged")).expect("reads") == bytes(LEN, 1));
}

#[test]
fn a_late_write_goes_to_the_store_and_leaves_no_file_on_the_stage() {
    let setup = Setup::new("staged-frozen", &[]);
    let _disk = Disk::new(&setup.cache, 64);
    let writer = setup.mount("stage-size=1G");
    let script = r#"fsfreeze -f "$0" && trap 'fsfreeze -u "$0"' EXIT &&
        for name in a b c; do dd if=/dev/urandom of="$1/$name" bs=300k count=1 conv=fsync || exit; done"#;
    let mut frozen = std::process::Command::new("bash");
    frozen.args(shell::script("-c", script)).args([&setup.cache, &writer.dir]);
    process::run(frozen).ok("writes beside a frozen disk");
    wait_for("the warning", || writer.log_text().contains("its block went to the store").then_some(()));
    wait_for("an empty stage", || (staged_bytes(&writer) == 0 && setup.staged_files().is_empty()).then_some(()));
    setup.is_sound();
}

#[test]
fn a_read_that_hangs_fails_only_its_own_file_until_the_disk_answers() {
    let setup = Setup::new("staged-hung", &[]);
    let writer = setup.mount("stage-size=1G");
    let file = setup.without_store(|| {
        write_alone(writer.path("f"), bytes(300_000, 1));
        kill(&writer);
        setup.staged_files().pop().expect("a block")
    });
    // The open of a pipe hangs until it has a writer.
    let aside = setup.cache.with_extension("aside");
    fs::rename(&file, &aside).expect("renames");
    nix::unistd::mkfifo(&file, nix::sys::stat::Mode::S_IRWXU).expect("makes a pipe");
    let next = setup.mount("stage-size=1G");
    assert!(sync(&next.path("f")).is_err());
    write_alone(next.path("other"), bytes(300_000, 2));
    sync(&next.path("other")).expect("does not need that disk");
    let _pipe = File::options().write(true).open(&file).expect("ends the hang");
    fs::rename(&aside, &file).expect("renames");
    wait_for("the upload", || sync(&next.path("f")).ok());
    setup.is_sound();
}
