//! POSIX semantics, one file for each operation. Most tests run twice: on metad's state machine alone, and on a real
//! mount of a real cluster. Tests that need a kernel (descriptors, mmap) run on the mount only.

use holdfast_tests::fs::{Fs, Stat, User};

/// Makes two tests of each function. Each runs on its own tree; after the one on the mount, the invariants of the
/// cluster's state are checked.
macro_rules! on_both {
    ($($name:ident),* $(,)?) => {
        mod state_machine {
            $(#[test] fn $name() { super::$name(&holdfast_tests::fs::local::fresh_fs()); })*
        }
        mod mount {
            $(#[test] fn $name() {
                super::$name(&holdfast_tests::shared::fresh_fs());
                holdfast_tests::shared::check_invariants();
            })*
        }
    };
}

mod access;
mod acl;
mod atime;
mod copy_file_range;
mod create;
mod direct;
mod fallocate;
mod fcntl_lock;
mod ficlone;
mod file_flags;
mod flock;
mod flush;
mod format;
mod fsync;
mod getattr;
mod getcwd;
mod groups;
mod handle;
mod inotify;
mod large;
mod link;
mod lookup;
mod mkdir;
mod mknod;
mod mmap;
mod msync;
mod open;
mod quota;
mod read;
mod readdir;
mod readlink;
mod rename;
mod rmdir;
mod seek_hole;
mod set_id;
mod setattr;
mod setgid;
mod shared_memory;
mod sparse;
mod statfs;
mod statx;
mod sticky;
mod symlink;
mod synchronous;
mod tmpfile;
mod trash;
mod truncate;
mod unlink;
mod unlinked_open;
mod write;
mod xattr;

const ALICE: u32 = 1001;
const BOB: u32 = 1002;

fn alice() -> User {
    User::new(ALICE, ALICE)
}

fn bob() -> User {
    User::new(BOB, BOB)
}

fn stat(fs: &dyn Fs, path: &str) -> Stat {
    fs.stat(path).unwrap_or_else(|errno| panic!("stat {path}: errno {errno}"))
}

fn names_in(fs: &dyn Fs, path: &str) -> Vec<String> {
    fs.readdir(path).expect("readdir").into_iter().map(|(name, _)| name).collect()
}

/// Sleeps longer than the kernel's timestamp granularity, so that the next timestamp is later.
fn next_instant() {
    std::thread::sleep(std::time::Duration::from_millis(15));
}
