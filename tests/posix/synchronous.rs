//! Synchronous writes: when one returns, the cluster has its bytes. tests/durability checks that with killed mounts.

use holdfast_tests::mount::Mount;
use holdfast_tests::process::with_own_fds;
use holdfast_tests::shared;
use std::fs::{self, File};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// The descriptors that bypass the kernel's pages, and one that does not.
const OPENS: [(&str, i32); 3] = [("new", 0), ("appended", libc::O_APPEND), ("old", 0)];

/// Writes through each kind of descriptor, and reads on the other mount before the close.
fn write_and_read_elsewhere(here: &Path, there: &Path, flags: i32, write: fn(&File, &[u8])) {
    let (here, there) = (here.to_owned(), there.to_owned());
    with_own_fds(move || {
        fs::write(here.join("appended"), "").unwrap();
        fs::write(here.join("old"), "").unwrap();
        for (name, more_flags) in OPENS {
            let mut options = File::options();
            let file = options.write(true).create(true).custom_flags(flags | more_flags).open(here.join(name)).unwrap();
            let mut written = Vec::new();
            for bytes in [vec![1; 100], vec![2; 200_000]] {
                write(&file, &bytes);
                written.extend(bytes);
                assert!(fs::read(there.join(name)).unwrap() == written, "{name}");
            }
        }
    });
}

fn write(mut file: &File, bytes: &[u8]) {
    file.write_all(bytes).unwrap();
}

fn write_with_rwf_dsync(file: &File, bytes: &[u8]) {
    let part = libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
    // SAFETY: the kernel only reads the bytes.
    let written = unsafe { libc::pwritev2(file.as_raw_fd(), &raw const part, 1, -1, libc::RWF_DSYNC) };
    assert_eq!(written, bytes.len() as isize);
}

#[test]
fn a_write_with_o_sync_or_o_dsync_is_committed_when_it_returns() {
    for flags in [libc::O_SYNC, libc::O_DSYNC] {
        let (here, there) = shared::fresh_dir_on_both();
        write_and_read_elsewhere(&here, &there, flags, write);
    }
}

#[test]
fn a_write_with_rwf_dsync_is_committed_when_it_returns() {
    let (here, there) = shared::fresh_dir_on_both();
    write_and_read_elsewhere(&here, &there, 0, write_with_rwf_dsync);
}

#[test]
fn with_the_option_sync_each_write_is_committed_when_it_returns() {
    let mount = Mount::start_with(&shared::meta(), &["-o", "sync"]);
    let name = shared::fresh_name();
    write_and_read_elsewhere(&mount.path(&name), &shared::mount().path(&name), 0, write);
}

#[test]
fn a_remount_by_the_kernel_turns_the_option_sync_on() {
    let mount = Mount::start(&shared::meta());
    let name = shared::fresh_name();
    fs::write(mount.path(&name).join("before"), "a write past the pages").unwrap();
    let flags = nix::mount::MsFlags::MS_REMOUNT | nix::mount::MsFlags::MS_SYNCHRONOUS;
    nix::mount::mount(None::<&str>, &mount.dir, None::<&str>, flags, None::<&str>).unwrap();
    write_and_read_elsewhere(&mount.path(&name), &shared::mount().path(&name), 0, write);
}
