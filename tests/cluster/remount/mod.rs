//! A mount outlives its process: `holdfast remount`, and a new process after a death. Programs notice only a pause.
//!
//! Files stay open in threads with their own descriptors. Otherwise each command of a test would close copies of them.

mod command;
mod death;
mod once;
mod oom;
mod open;
mod store;

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;

/// How the next process gets the mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum How {
    Remount,
    /// The same on a kernel that cannot send requests again.
    RemountWithoutResend,
    Kill,
}

impl How {
    fn mount(self, meta: &str, args: &[&str]) -> Mount {
        let flag = (self == How::RemountWithoutResend).then_some("--no-resend");
        Mount::start_lasting(meta, &[args, flag.as_slice()].concat())
    }

    fn hand_over(self, mount: &Mount) {
        match self {
            How::Kill => mount.kill_and_wait(),
            How::Remount | How::RemountWithoutResend => drop(mount.remount(&[]).ok("remount")),
        }
    }
}

/// One node, and the address of its volume `v`.
fn volume() -> (Cluster, String) {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let meta = cluster.format("v");
    (cluster, meta)
}
