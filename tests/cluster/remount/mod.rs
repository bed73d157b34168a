//! A mount outlives its process: `holdfast remount`, and a new process after a death. Programs notice only a pause.
//!
//! Files stay open in threads with their own descriptors. Otherwise each command of a test would close copies of them.

mod command;
mod death;
mod loss;
mod needs;
mod once;
mod oom;
mod open;
mod store;
mod unanswered;

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use std::time::Duration;

/// How the next process gets the mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum How {
    Remount,
    /// The same on a kernel that cannot send requests again, and with dirty data in a parcel.
    RemountWithoutResend,
    Kill,
}

impl How {
    fn mount(self, meta: &str, args: &[&str]) -> Mount {
        let flags: &[&str] = if self == How::RemountWithoutResend { &["--no-resend", "--no-take-over"] } else { &[] };
        Mount::start_lasting(meta, &[args, flags].concat())
    }

    fn hand_over(self, mount: &Mount) {
        match self {
            How::Kill => mount.kill_and_wait(),
            How::Remount | How::RemountWithoutResend => drop(mount.remount(&[]).ok("remount")),
        }
    }
}

/// Kills the server, and then so many of its successors while they wait for the cluster.
fn kill_before_they_serve(cluster: &Cluster, mount: &Mount, count: usize) {
    let mut killed = vec![mount.serving_pid()];
    // From then on its life does not count as short.
    std::thread::sleep(Duration::from_millis(2_000));
    cluster.pause(1);
    process::signal(killed[0], libc::SIGKILL);
    let is_server = |pid: &u32| {
        std::fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.contains("--keeper="))
    };
    for _ in 0..count {
        let next = wait_for("the next server", || mount.pid().filter(|pid| !killed.contains(pid)).filter(is_server));
        process::signal(next, libc::SIGKILL);
        killed.push(next);
    }
    cluster.resume(1);
}

/// One node, and the address of its volume `v`.
fn volume() -> (Cluster, String) {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let meta = cluster.format("v");
    (cluster, meta)
}
