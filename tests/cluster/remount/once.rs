//! Requests that are in flight at a hand-over happen once. HOLDFAST_HAND_OVERS sets their number.

use super::{How, volume};
use holdfast_tests::mount::Mount;
use holdfast_tests::mount::once::Once;
use holdfast_tests::process::env_number;

fn happen_once(args: &[&str]) {
    let (cluster, meta) = volume();
    let other = Mount::start(&meta);
    for how in [How::Remount, How::RemountWithoutResend, How::Kill] {
        let (mount, name) = (how.mount(&meta, args), format!("{how:?}"));
        let programs = Once::start(mount.path(&name));
        for round in 1..=env_number("HOLDFAST_HAND_OVERS", 4) {
            programs.wait_for_progress();
            // A remount tells the keeper that the mount is well, however quickly the deaths have come.
            if round % 6 == 0 { How::Remount } else { how }.hand_over(&mount);
        }
        programs.check(&other.path(&name));
        mount.umount_when_idle();
    }
    cluster.holdfast(&["fsck", &meta, "--deep"]).ok("fsck");
}

#[test]
fn requests_in_flight_happen_once() {
    happen_once(&[]);
}

#[test]
fn requests_in_flight_happen_once_with_writeback() {
    happen_once(&["--writeback"]);
}
