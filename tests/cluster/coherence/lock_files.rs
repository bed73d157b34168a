//! fstat(2) shows that another mount has removed a file, so a lock file that each holder removes has one holder.

use holdfast_tests::locker::flock;
use holdfast_tests::mount::Mount;
use holdfast_tests::shared;
use std::fs::{self, File};

/// The kernel keeps the attributes of a create for up to two ticks of its clock, so only a fast round can fail.
const ROUNDS: usize = 50;

fn create_and_remove_elsewhere(flags: &[&str], locks: bool) {
    let here = Mount::start_with(&shared::meta(), flags);
    let name = shared::fresh_name();
    for round in 0..ROUNDS {
        let lock = format!("{name}/{round}.lock");
        let file = File::options().read(true).write(true).create_new(true).open(here.path(&lock)).unwrap();
        fs::remove_file(shared::mount().path(&lock)).unwrap();
        if locks {
            flock(&file, libc::LOCK_EX).unwrap();
        }
        // `File::metadata` wants the time of birth too, for which the kernel always asks.
        assert_eq!(nix::sys::stat::fstat(&file).unwrap().st_nlink, 0, "round {round} with {flags:?}");
    }
}

#[test]
fn after_a_lock_fstat_shows_that_another_mount_has_removed_the_file() {
    for flags in [&[][..], &["--no-leases"], &["--attr-cache", "60"]] {
        create_and_remove_elsewhere(flags, true);
    }
}

#[test]
fn fstat_of_a_new_file_shows_that_another_mount_has_removed_it() {
    create_and_remove_elsewhere(&["--no-leases"], false);
}
