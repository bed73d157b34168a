//! name_to_handle_at(2) and open_by_handle_at(2), which NFS servers need. A handle holds the inode's number and
//! generation. So it works on every mount of the volume, for as long as the inode exists.

use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use std::collections::BTreeSet;
use std::ffi::CString;
use std::fs::{self, File};
use std::io::{Error, Read};
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Linux's struct file_handle, with room for the handles of any filesystem.
#[repr(C)]
#[derive(Clone)]
struct Handle {
    bytes: u32,
    kind: i32,
    data: [u8; 128],
}

fn handle_of(path: &Path) -> Handle {
    let name = CString::new(path.to_str().unwrap()).unwrap();
    let mut handle = Handle { bytes: 128, kind: 0, data: [0; 128] };
    let mut mount_id = 0_i32;
    // SAFETY: a valid C string, a handle with as much room as it says, and an int. All outlive the call.
    let done = unsafe {
        libc::syscall(libc::SYS_name_to_handle_at, libc::AT_FDCWD, name.as_ptr(), &mut handle, &mut mount_id, 0)
    };
    assert_eq!(done, 0, "{}", Error::last_os_error());
    handle
}

fn open(mount: &Path, handle: &Handle) -> Result<File, i32> {
    let root = File::open(mount).unwrap();
    // SAFETY: the handle comes from name_to_handle_at, and nobody else owns the new descriptor.
    unsafe {
        let fd = libc::syscall(libc::SYS_open_by_handle_at, root.as_raw_fd(), handle, libc::O_RDONLY);
        if fd < 0 { Err(Error::last_os_error().raw_os_error().unwrap()) } else { Ok(File::from_raw_fd(fd as i32)) }
    }
}

fn content(mut file: File) -> String {
    let mut text = String::new();
    file.read_to_string(&mut text).unwrap();
    text
}

#[test]
fn a_handle_opens_the_same_file_on_another_mount_whatever_its_name_is_now() {
    let name = shared::fresh_name();
    let (here, there) = (shared::mount(), shared::second_mount());
    fs::create_dir(here.path(&name).join("d")).unwrap();
    fs::write(here.path(&name).join("d/f"), b"by handle").unwrap();
    let handle = handle_of(&here.path(&name).join("d/f"));
    fs::rename(here.path(&name).join("d/f"), here.path(&name).join("g")).unwrap();
    assert_eq!(content(open(&there.dir, &handle).unwrap()), "by handle");
    let dir = handle_of(&here.path(&name).join("d"));
    assert!(open(&there.dir, &dir).unwrap().metadata().unwrap().is_dir());
}

#[test]
fn a_handle_outlives_the_mount_and_ends_with_the_file() {
    let (meta, mount) = shared::own_volume();
    fs::write(mount.path("f"), b"kept").unwrap();
    let handle = handle_of(&mount.path("f"));
    mount.umount_when_idle();
    let again = Mount::start(&meta);
    assert_eq!(content(open(&again.dir, &handle).unwrap()), "kept");
    // The kernel ends an open after close(2) has returned, and an open file outlives its name.
    process::wait_for("the file to be closed", || (again.request_count("release") > 0).then_some(()));
    fs::remove_file(again.path("f")).unwrap();
    fs::write(again.path("f"), b"another").unwrap();
    assert_eq!(open(&again.dir, &handle).map(drop), Err(libc::ESTALE));
}

#[test]
fn inode_numbers_and_generations_stay_for_life() {
    let name = shared::fresh_name();
    let (here, there) = (shared::mount().path(&name), shared::second_mount().path(&name));
    fs::write(here.join("f"), b"x").unwrap();
    let before = handle_of(&here.join("f"));
    fs::hard_link(here.join("f"), here.join("g")).unwrap();
    fs::rename(here.join("f"), here.join("h")).unwrap();
    let after = handle_of(&there.join("g"));
    assert_eq!((before.kind, before.data), (after.kind, after.data));
}

#[test]
fn a_handle_reaches_beyond_a_subdir_and_ends_in_the_trash() {
    let (meta, mount) = shared::own_volume();
    shared::cluster().holdfast(&["config", &meta, "--trash-days", "1"]).ok("config");
    fs::create_dir(mount.path("sub")).unwrap();
    fs::write(mount.path("outside"), b"outside").unwrap();
    let handle = handle_of(&mount.path("outside"));
    let below = Mount::start_with(&meta, &["--subdir", "/sub"]);
    assert_eq!(content(open(&below.dir, &handle).unwrap()), "outside");

    fs::remove_file(mount.path("outside")).unwrap();
    let fresh = Mount::start(&meta);
    for (name, dir) in [("remover", &mount.dir), ("reader", &below.dir), ("fresh", &fresh.dir)] {
        assert_eq!(open(dir, &handle).map(drop), Err(libc::ESTALE), "{name}");
    }
}

#[test]
fn no_inode_number_is_used_twice() {
    let (here, there) = shared::fresh_dir_on_both();
    let mut used = BTreeSet::new();
    for dir in [&here, &there].repeat(20) {
        fs::write(dir.join("f"), b"").unwrap();
        let ino = fs::metadata(dir.join("f")).unwrap().ino();
        assert!(used.insert(ino), "{ino} came twice");
        fs::remove_file(dir.join("f")).unwrap();
    }
}
