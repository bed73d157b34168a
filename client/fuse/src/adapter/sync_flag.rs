//! The kernel's flag `sync` of this mount. Write requests do not always show it, and `mount -o remount` changes it
//! without a request. So it comes from the mount table, which is read again after each change.

use holdfast_common::error::ClientError;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use parking_lot::Mutex;
use std::fmt;
use std::fs::File;
use std::os::fd::AsFd;

/// Reads the flag from the mount table. None: the table does not have the mount.
type ReadFlag = Box<dyn Fn() -> Result<Option<bool>, ClientError> + Send>;

#[derive(Default)]
pub(crate) struct SyncFlag(Mutex<State>);

#[derive(Default)]
struct State {
    is_set: bool,
    /// None: the mount table is not available, so the flag stays as it was at the mount.
    table: Option<(File, ReadFlag)>,
    is_stale: bool,
}

impl fmt::Debug for SyncFlag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SyncFlag").field(&self.0.lock().is_set).finish()
    }
}

impl SyncFlag {
    /// `is_set`: by the options of the mount.
    pub fn watch(&self, is_set: bool, table: Option<File>, read: ReadFlag) {
        *self.0.lock() = State { is_set, table: table.map(|table| (table, read)), is_stale: true };
    }

    pub fn is_set(&self) -> bool {
        let state = &mut *self.0.lock();
        let Some((table, read)) = &state.table else { return state.is_set };
        state.is_stale |= has_changed(table);
        if state.is_stale
            && let Ok(is_set) = read()
        {
            state.is_set = is_set.unwrap_or(state.is_set);
            state.is_stale = false;
        }
        state.is_set
    }
}

/// Whether a mount has changed since the last call (`proc_pid_mounts(5)`).
fn has_changed(table: &File) -> bool {
    poll(&mut [PollFd::new(table.as_fd(), PollFlags::POLLPRI)], PollTimeout::ZERO) != Ok(0)
}
