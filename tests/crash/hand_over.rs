//! The old or the new process of a mount dies at each step of a hand-over, while programs use the mount. They notice a
//! pause, and nothing else.

use crate::ways::Way;
use holdfast_proto::crash_points::Point;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::mount::once::Once;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::trap;
use std::fs;

fn start(args: &[&str]) -> (Cluster, Mount) {
    process::use_faulty_binaries();
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let mount = Mount::start_lasting(&cluster.format("v"), args);
    (cluster, mount)
}

#[test]
fn a_process_that_dies_at_any_step_of_a_hand_over_repeats_nothing_and_loses_nothing() {
    for args in [&[][..], &["--writeback"]] {
        let (cluster, mount) = start(args);
        for point in Point::ALL.iter().copied().filter(|point| matches!(Way::to(*point), Way::Request | Way::Remount)) {
            let dir = mount.path(point.name());
            let programs = Once::start(dir.clone());
            programs.wait_for_progress();
            trap::set(&mount.trap(), point, 1);
            match Way::to(point) {
                Way::Remount => drop(mount.remount(&[]).refused(1, "it has ended")),
                _ => wait_for(point.name(), || trap::has_caught(&mount.trap()).then_some(())),
            }
            assert!(trap::has_caught(&mount.trap()), "no process has reached {point:?}");
            programs.wait_for_progress();
            programs.check(&dir);
            mount.remount(&[]).ok("remount");
        }
        cluster.holdfast(&["fsck", &cluster.meta("v"), "--deep"]).ok("fsck");
    }
}

#[test]
fn a_request_that_kills_two_processes_fails_and_the_mount_goes_on() {
    let (_cluster, mount) = start(&[]);
    let (keeper, dir) = (mount.keeper_pid(), mount.path("d"));
    // So the trap is set again before the next process starts.
    process::signal(keeper, libc::SIGSTOP);
    trap::set(&mount.trap(), Point::RequestSend, 1);
    let program = process::spawn_with_own_fds(move || fs::create_dir(dir));
    wait_for("the first death", || trap::has_caught(&mount.trap()).then_some(()));
    trap::set(&mount.trap(), Point::RequestSend, 1);
    process::signal(keeper, libc::SIGCONT);
    assert_eq!(program.join().expect("ends").expect_err("fails").raw_os_error(), Some(libc::EIO));
    assert!(trap::has_caught(&mount.trap()));
    fs::create_dir(mount.path("d")).expect("the mount goes on");
}
