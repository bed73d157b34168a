//! Access to the protected files in /proc for root without CAP_SYS_PTRACE, as in most containers. The kernel shows them
//! to a reader whose filesystem ids are those of the process (ptrace(2), "Ptrace access mode checking").
//!
//! Invariant: only the calling thread changes its ids, and it has its own ones again when the call returns.

use super::Status;
use nix::sys::prctl;
use nix::unistd::{Gid, Uid, geteuid, setfsgid, setfsuid};
use std::io;
use std::sync::LazyLock;

/// Each change of ids clears this flag of the process. Core dumps and the keeper's look at the server need it.
static WAS_DUMPABLE: LazyLock<bool> = LazyLock::new(|| prctl::get_dumpable().unwrap_or(false));

/// The thread's own filesystem ids. The drop restores them.
struct OwnIds {
    uid: Uid,
    gid: Gid,
    was_dumpable: bool,
}

impl Drop for OwnIds {
    fn drop(&mut self) {
        setfsuid(self.uid);
        setfsgid(self.gid);
        if self.was_dumpable {
            // Fails only for an invalid value.
            let _ = prctl::set_dumpable(true);
        }
    }
}

/// Runs `read`. If that is denied to root, runs it again with the filesystem ids of `thread`.
///
/// # Errors
/// Those of `read`.
pub fn with_access_to<T>(thread: u32, read: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let denied = match read() {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && geteuid().is_root() => error,
        done => return done,
    };
    let (uid, gid) = Status::read(thread)?.file_ids().ok_or(denied)?;
    let was_dumpable = *WAS_DUMPABLE;
    let _own_ids = OwnIds { gid: setfsgid(Gid::from_raw(gid)), uid: setfsuid(Uid::from_raw(uid)), was_dumpable };
    read()
}
