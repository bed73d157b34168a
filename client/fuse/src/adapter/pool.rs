//! Threads for calls that may wait in the kernel for a reply of this mount.

use holdfast_daemon::process::pool::{Pool, PoolConfig};
use std::io;

/// The keeper knows these threads and their children by this name.
pub(crate) const THREAD_NAME: &str = "notify";
/// Calls of one kind that may wait at the same time.
pub(super) const THREADS_MAX: usize = 64;

pub(super) fn start(reserved_count: usize) -> io::Result<Pool> {
    Pool::start(PoolConfig { name: THREAD_NAME, reserved_count, threads_max: THREADS_MAX })
}
