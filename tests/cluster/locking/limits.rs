//! Many locks: what they cost, and the bounds for one file and for one mount.

use holdfast_proto::limits::{DELEGATED_LOCKS_MAX, LOCKS_FILE_MAX, LOCKS_SESSION_MAX};
use holdfast_tests::files::new_file;
use holdfast_tests::locker::{get, open, set};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::with_own_fds;
use holdfast_tests::shared;
use libc::{ENOLCK, F_OFD_GETLK, F_SETLK, F_UNLCK, F_WRLCK};
use std::path::Path;

/// Near the limit, the last range of each file ends its delegation, so the cluster counts all of them.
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

/// Checks that exactly the even bytes below `end` are locked.
fn assert_even_bytes_are_locked(path: &Path, end: i64) {
    let file = open(path);
    for byte in 0..end + 2 {
        let is_locked = get(&file, F_OFD_GETLK, F_WRLCK, (byte, 1)).is_some();
        assert_eq!(is_locked, byte % 2 == 0 && byte < end, "byte {byte}");
    }
}

#[test]
fn all_ranges_that_a_file_can_have_cost_few_commits() {
    let (_, mount) = shared::own_volume();
    let file = new_file(&mount.path("table"));
    let lock = |number: usize| set(&file, F_SETLK, F_WRLCK, (2 * number as i64, 1));
    (0..LOCKS_FILE_MAX - 1).for_each(|number| lock(number).expect("locks"));
    assert_eq!(lock(LOCKS_FILE_MAX), Err(ENOLCK));
    assert!(mount.asked_count(&["set_lock", "return_locks"]) < 10);
}

#[test]
fn many_ranges_that_a_mount_has_granted_exclude_other_mounts_also_after_a_take_over() {
    const END: i64 = 800;
    let meta = shared::cluster().format("ranges");
    let mount = Mount::start_lasting(&meta, &[]);
    let other = Mount::start(&meta);
    for (name, is_killed) in [("recalled", false), ("inherited", true)] {
        let file = new_file(&mount.path(name));
        (0..END / 2).step_by(2).for_each(|byte| set(&file, F_SETLK, F_WRLCK, (byte, 1)).expect("locks"));
        set(&file, F_SETLK, F_WRLCK, (END / 2, END / 2)).expect("locks");
        (END / 2 + 1..END).step_by(2).for_each(|byte| set(&file, F_SETLK, F_UNLCK, (byte, 1)).expect("unlocks"));
        if is_killed {
            mount.kill_and_wait();
        }
        assert_even_bytes_are_locked(&other.path(name), END);
    }
}

#[test]
fn a_range_that_unlocks_have_cut_into_many_excludes_other_mounts() {
    const END: i64 = 200;
    let (here, there) = holdfast_tests::locker::file();
    let file = open(&here);
    set(&file, F_SETLK, F_WRLCK, (0, END)).expect("locks");
    (1..END).step_by(2).for_each(|byte| set(&file, F_SETLK, F_UNLCK, (byte, 1)).expect("unlocks"));
    assert_even_bytes_are_locked(&there, END);
}
