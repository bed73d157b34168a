//! The bound on the locks of one mount.

use holdfast_proto::limits::{DELEGATED_LOCKS_MAX, LOCKS_SESSION_MAX};
use holdfast_tests::files::new_file;
use holdfast_tests::locker::set;
use holdfast_tests::process::with_own_fds;
use holdfast_tests::shared;
use libc::{ENOLCK, F_SETLK, F_WRLCK};
use std::path::Path;

/// The last range of each file ends its delegation, so the cluster counts all of them.
const RANGES_PER_FILE: u64 = DELEGATED_LOCKS_MAX as u64 + 1;

/// Locks separate bytes of new files, up to the first refusal. Returns the number of locks, and the errno.
fn lock_until_refused(dir: &Path) -> (u64, i32) {
    let mut files = Vec::new();
    for count in 0..2 * LOCKS_SESSION_MAX {
        let place = count % RANGES_PER_FILE;
        if place == 0 {
            files.push(new_file(&dir.join(count.to_string())));
        }
        if let Err(errno) = set(&files[files.len() - 1], F_SETLK, F_WRLCK, (2 * place as i64, 1)) {
            return (count, errno);
        }
    }
    panic!("no lock was refused");
}

#[test]
fn a_mount_gets_enolck_beyond_its_number_of_ranges() {
    let (_, mount) = shared::own_volume();
    let dir = mount.dir.clone();
    let (count, errno) = with_own_fds(move || lock_until_refused(&dir));
    assert_eq!(errno, ENOLCK);
    assert!((LOCKS_SESSION_MAX - 1..LOCKS_SESSION_MAX + RANGES_PER_FILE).contains(&count), "{count} locks");
}
