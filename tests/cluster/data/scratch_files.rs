//! Files without a name: a close uploads nothing, and everybody who can still reach such a file reads all its data.

use holdfast_tests::files::{new_file, object_count};
use holdfast_tests::mapping::Mapping;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::wait_for;
use holdfast_tests::shared;
use nix::fcntl::{AT_FDCWD, AtFlags};
use std::fs::{self, File};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

const DATA: &[u8] = &[7; 500_000];

static VOLUMES_COUNT: AtomicU32 = AtomicU32::new(0);

fn volume() -> (String, Mount) {
    let meta = shared::cluster().format(&format!("scratch-{}", VOLUMES_COUNT.fetch_add(1, Relaxed)));
    let mount = Mount::start_lasting(&meta, &["-o", "writeback=false"]);
    (meta, mount)
}

fn tmpfile(mount: &Mount) -> File {
    File::options().read(true).write(true).custom_flags(libc::O_TMPFILE).open(&mount.dir).expect("makes")
}

fn unlinked(mount: &Mount) -> File {
    let file = new_file(&mount.path("scratch"));
    fs::remove_file(mount.path("scratch")).expect("removes");
    file
}

fn by_descriptor(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Writes and closes the file. Only the O_PATH descriptor in the result is left of it.
fn write_and_close(mut file: File) -> File {
    file.write_all(DATA).expect("writes");
    let path = File::options().read(true).custom_flags(libc::O_PATH).open(by_descriptor(&file)).expect("opens");
    nix::unistd::close(file).expect("closes");
    path
}

fn link(file: &File, to: &Path) {
    nix::unistd::linkat(AT_FDCWD, &by_descriptor(file), AT_FDCWD, to, AtFlags::AT_SYMLINK_FOLLOW).expect("links");
}

#[test]
fn closing_a_file_without_a_name_uploads_nothing_and_loses_nothing() {
    let (meta, mount) = volume();
    let _idle = Mount::start(&meta);
    for make in [tmpfile, unlinked] {
        let mut file = make(&mount);
        file.write_all(DATA).expect("writes");
        drop(file.try_clone().expect("duplicates"));
        assert!(fs::read(by_descriptor(&file)).expect("reads") == DATA);
        let mut mapping = Mapping::of(&file);
        drop(file);
        mapping.bytes().fill(8);
        drop(mapping);
        (0..10).for_each(|_| make(&mount).write_all(DATA).expect("writes"));
    }
    assert_eq!(mount.object_count("put"), 0);
    assert_eq!(mount.asked_count(&["commit_write"]), 0);
    mount.umount_when_idle();
}

#[test]
fn the_blocks_that_a_large_one_has_uploaded_are_deleted() {
    let (meta, mount) = volume();
    let mut file = tmpfile(&mount);
    file.write_all(&vec![7; 9 << 20]).expect("writes");
    let objects = || object_count(&shared::bucket_of(&meta));
    wait_for("its full blocks", || (objects() == 2).then_some(()));
    drop(file);
    wait_for("its objects to go", || (objects() == 0).then_some(()));
    assert_eq!(mount.object_count("put"), 2);
}

#[test]
fn a_path_descriptor_leads_to_the_data_at_once_and_later() {
    let (meta, mount) = volume();
    let other = Mount::start(&meta);
    link(&write_and_close(tmpfile(&mount)), &mount.path("linked"));
    assert!(fs::read(other.path("linked")).expect("reads") == DATA);
    for make in [tmpfile, unlinked] {
        let commits = mount.asked_count(&["commit_write"]);
        let path = write_and_close(make(&mount));
        assert!(fs::read(by_descriptor(&path)).expect("reads") == DATA);
        wait_for("its commit", || (mount.asked_count(&["commit_write"]) > commits).then_some(()));
        assert!(fs::read(by_descriptor(&path)).expect("reads") == DATA);
    }
}

#[test]
fn after_its_link_each_close_saves_it() {
    let (meta, mount) = volume();
    let other = Mount::start(&meta);
    let file = tmpfile(&mount);
    link(&file, &mount.path("linked"));
    write_and_close(file);
    assert!(fs::read(other.path("linked")).expect("reads") == DATA);
}

#[test]
fn another_mount_that_has_it_open_reads_what_was_closed() {
    let (meta, mount) = volume();
    let other = Mount::start(&meta);
    let file = new_file(&mount.path("file"));
    let reader = File::open(other.path("file")).expect("opens");
    fs::remove_file(mount.path("file")).expect("removes");
    write_and_close(file);
    assert!(fs::read(by_descriptor(&reader)).expect("reads") == DATA);
}

#[test]
fn a_take_over_keeps_the_data_and_reports_no_loss() {
    let (_, mount) = volume();
    for make in [tmpfile, unlinked] {
        let mut open = make(&mount);
        open.write_all(DATA).expect("writes");
        drop(open.try_clone().expect("duplicates"));
        let closed = write_and_close(make(&mount));
        make(&mount).write_all(DATA).expect("writes");
        mount.kill_and_wait();
        for file in [open, closed] {
            assert!(fs::read(by_descriptor(&file)).expect("reads") == DATA);
        }
    }
    mount.umount_when_idle();
}
