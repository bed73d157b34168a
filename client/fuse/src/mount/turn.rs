//! Lets one process at a time look at a mount point and change it. The kernel would stack mounts that race.
//!
//! The lock is the name of an abstract socket. It needs no writable directory, ends with its process, and cannot
//! conflict with a flock(2) of the script that mounts.

use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::time::{Duration, Instant};

/// A turn takes milliseconds. Any user can take the name, and that must not prevent mounts.
const TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The drop ends it.
#[derive(Debug)]
pub struct Turn {
    _socket: Option<UnixDatagram>,
}

/// `dir` is absolute, and has no symbolic links.
pub(super) fn take(dir: &Path) -> Turn {
    let name = format!("holdfast/turn/{:08x}", holdfast_common::crc::crc32c(dir.as_os_str().as_bytes()));
    let began = Instant::now();
    loop {
        match SocketAddr::from_abstract_name(&name).and_then(|address| UnixDatagram::bind_addr(&address)) {
            Ok(socket) => return Turn { _socket: Some(socket) },
            Err(error) if error.kind() == ErrorKind::AddrInUse && began.elapsed() < TIMEOUT => {
                std::thread::sleep(POLL_INTERVAL);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot lock the mount point: another mount at this moment would go unnoticed");
                return Turn { _socket: None };
            }
        }
    }
}
