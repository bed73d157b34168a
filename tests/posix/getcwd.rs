//! getcwd(3), `.` and `..` in a working directory that another mount changes.

use holdfast_tests::shared;
use nix::sched::{CloneFlags, unshare};
use std::env::{current_dir, set_current_dir};
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

/// Runs `work` in a thread that has a working directory of its own.
fn inside(dir: &Path, work: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        scope.spawn(|| {
            unshare(CloneFlags::CLONE_FS).unwrap();
            set_current_dir(dir).unwrap();
            work();
        });
    });
}

fn ino(path: &Path) -> u64 {
    fs::metadata(path).unwrap().ino()
}

#[test]
fn a_directory_that_another_mount_has_moved_keeps_its_old_path_until_its_new_name_is_looked_up() {
    for looks_at_old_name in [false, true] {
        let (here, there) = shared::fresh_dir_on_both();
        let here = here.canonicalize().unwrap();
        fs::create_dir_all(here.join("old/d")).unwrap();
        fs::create_dir(here.join("new")).unwrap();
        inside(&here.join("old/d"), || {
            fs::rename(there.join("old/d"), there.join("new/d")).unwrap();
            assert_eq!(current_dir().unwrap(), here.join("old/d"));
            assert_eq!(ino(Path::new("..")), ino(&there.join("old")));
            if looks_at_old_name {
                assert!(!here.join("old/d").exists());
                assert_eq!(current_dir().unwrap_err().raw_os_error(), Some(libc::ENOENT));
            }
            assert!(here.join("new/d").exists());
            assert_eq!(current_dir().unwrap(), here.join("new/d"));
            assert_eq!(ino(Path::new("..")), ino(&there.join("new")));
        });
    }
}

#[test]
fn the_working_directory_shows_a_change_by_another_mount_at_once() {
    let (here, there) = shared::fresh_dir_on_both();
    inside(&here, || {
        for mode in [0o700, 0o755].repeat(20) {
            fs::metadata(&here).unwrap();
            fs::set_permissions(&there, Permissions::from_mode(mode)).unwrap();
            assert_eq!(fs::metadata(".").unwrap().mode() & 0o777, mode);
        }
    });
}
