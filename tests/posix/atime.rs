//! Access times: relatime by default, like mount(8). The mount that read shows the new time at once, and sends it to
//! the server later.

use crate::next_instant;
use holdfast_tests::mount::Mount;
use holdfast_tests::shared;
use std::fs;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

fn atime(path: &Path) -> (i64, i64) {
    let found = fs::metadata(path).unwrap();
    (found.atime(), found.atime_nsec())
}

fn ctime(path: &Path) -> (i64, i64) {
    let found = fs::metadata(path).unwrap();
    (found.ctime(), found.ctime_nsec())
}

/// Whether each of three reads changes atime: after the creation, again, and after a write.
fn moves(file: &Path) -> [bool; 3] {
    fs::write(file, b"data").unwrap();
    let read = || {
        let before = (atime(file), ctime(file));
        next_instant();
        fs::read(file).unwrap();
        assert_eq!(ctime(file), before.1, "a read must not change ctime");
        atime(file) > before.0
    };
    let first = [read(), read()];
    next_instant();
    fs::write(file, b"more").unwrap();
    [first[0], first[1], read()]
}

#[test]
fn a_read_moves_atime_if_it_is_not_newer_than_the_last_change() {
    assert_eq!(moves(&shared::fresh_dir().join("f")), [true, false, true]);
}

#[test]
fn a_listing_is_a_read_of_the_directory() {
    let dir = shared::fresh_dir();
    fs::write(dir.join("f"), b"").unwrap();
    let before = atime(&dir);
    next_instant();
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    let after = atime(&dir);
    assert!(after > before);
    next_instant();
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    assert_eq!(atime(&dir), after);
}

#[test]
fn opens_of_a_file_without_cached_pages_do_not_move_it() {
    let (here, there) = shared::fresh_dir_on_both();
    fs::write(there.join("f"), b"data").unwrap();
    let (path, before) = (here.join("f"), atime(&here.join("f")));
    next_instant();
    let _open = [(); 2].map(|()| fs::File::open(&path).unwrap());
    assert_eq!(atime(&path), before);
}

#[test]
fn an_open_that_finds_stale_pages_does_not_move_it() {
    let (here, there) = shared::fresh_dir_on_both();
    let path = here.join("f");
    fs::write(there.join("f"), b"data").unwrap();
    fs::read(&path).unwrap();
    next_instant();
    fs::write(there.join("f"), b"other data").unwrap();
    let before = atime(&path);
    next_instant();
    let _open = fs::File::open(&path).unwrap();
    assert_eq!(atime(&path), before);
}

#[test]
fn a_read_of_an_empty_file_moves_it() {
    let path = shared::fresh_dir().join("f");
    fs::write(&path, b"").unwrap();
    let before = atime(&path);
    next_instant();
    assert_eq!(fs::read(&path).unwrap(), b"");
    assert!(atime(&path) > before);
}

#[test]
fn an_open_of_an_empty_file_leaves_it() {
    let path = shared::fresh_dir().join("f");
    fs::write(&path, b"").unwrap();
    let before = atime(&path);
    next_instant();
    fs::File::options().read(true).write(true).open(&path).unwrap();
    fs::File::open(&path).unwrap().metadata().unwrap();
    assert_eq!(atime(&path), before);
}

fn open_quietly(path: &Path) -> fs::File {
    fs::File::options().read(true).custom_flags(libc::O_NOATIME).open(path).unwrap()
}

#[test]
fn reads_by_a_descriptor_with_o_noatime_do_not_move_it() {
    let dir = shared::fresh_dir();
    let path = dir.join("f");
    fs::write(&path, b"data").unwrap();
    let before = (atime(&path), atime(&dir));
    next_instant();
    for _ in 0..2 {
        // The second read is served from the kernel's page cache.
        assert_eq!(std::io::read_to_string(open_quietly(&path)).unwrap(), "data");
    }
    let (listed, mut entries) = (open_quietly(&dir), [0_u8; 1024]);
    // SAFETY: an open directory, and a buffer of the length given.
    let len = unsafe { libc::syscall(libc::SYS_getdents64, listed.as_raw_fd(), entries.as_mut_ptr(), entries.len()) };
    assert!(len > 0, "{}", std::io::Error::last_os_error());
    assert_eq!((atime(&path), atime(&dir)), before);
}

#[test]
fn o_noatime_can_be_taken_from_a_descriptor() {
    let (here, there) = shared::fresh_dir_on_both();
    fs::write(there.join("f"), b"data").unwrap();
    let before = atime(&here.join("f"));
    let file = open_quietly(&here.join("f"));
    next_instant();
    // SAFETY: an open descriptor and an integer.
    assert_eq!(unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETFL, 0) }, 0);
    file.read_at(&mut [0], 0).unwrap();
    assert!(atime(&here.join("f")) > before);
}

#[test]
fn noatime_and_strictatime_are_obeyed() {
    let (meta, mount) = shared::own_volume();
    mount.umount_when_idle();
    for (option, expected) in [("noatime", [false; 3]), ("strictatime", [true; 3])] {
        let mount = Mount::start_with(&meta, &["-o", option]);
        assert_eq!(moves(&mount.path(option)), expected, "{option}");
        mount.umount_when_idle();
    }
}

#[test]
fn reads_are_told_to_the_cluster_at_the_latest_by_the_unmount() {
    let (meta, mount) = shared::own_volume();
    fs::write(mount.path("f"), b"data").unwrap();
    let before = atime(&mount.path("f"));
    next_instant();
    fs::read(mount.path("f")).unwrap();
    let shown = atime(&mount.path("f"));
    mount.umount_when_idle();
    let again = Mount::start(&meta);
    let kept = atime(&again.path("f"));
    // The server subtracts the read's age, in milliseconds, from its own clock. So the kept time may differ from the
    // shown one.
    assert!(before < kept, "{before:?} {kept:?} {shown:?}");
}

#[test]
fn a_time_that_was_set_is_not_overtaken_by_an_earlier_read() {
    let (meta, mount) = shared::own_volume();
    let file = mount.path("f");
    fs::write(&file, b"data").unwrap();
    fs::read(&file).unwrap();
    let past = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000);
    fs::File::options().write(true).open(&file).unwrap().set_times(fs::FileTimes::new().set_accessed(past)).unwrap();
    assert_eq!(atime(&file), (1_000_000, 0));
    mount.umount_when_idle();
    let again = Mount::start(&meta);
    assert_eq!(atime(&again.path("f")), (1_000_000, 0));
}

#[test]
fn readlink_and_a_read_of_an_empty_file_through_o_rdwr_leave_it() {
    let dir = shared::fresh_dir();
    std::os::unix::fs::symlink("nowhere", dir.join("link")).unwrap();
    fs::write(dir.join("empty"), b"").unwrap();
    let accessed = || ["link", "empty"].map(|name| fs::symlink_metadata(dir.join(name)).unwrap().accessed().unwrap());
    let before = accessed();
    next_instant();
    fs::read_link(dir.join("link")).unwrap();
    let file = fs::File::options().read(true).write(true).open(dir.join("empty")).unwrap();
    assert_eq!(file.read_at(&mut [0], 0).unwrap(), 0);
    assert_eq!(accessed(), before);
}

/// The mount does not see this read, so the open counts in its place.
#[test]
fn a_read_from_the_kernels_pages_moves_it() {
    let path = shared::fresh_dir().join("f");
    fs::write(&path, b"data").unwrap();
    fs::read(&path).unwrap();
    next_instant();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    let before = atime(&path);
    next_instant();
    fs::read(&path).unwrap();
    assert!(atime(&path) > before);
}
