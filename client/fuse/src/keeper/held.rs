//! The descriptors that must stay open while no process serves a mount. The keeper holds them, and needs to know only
//! a few of their names.

use nix::fcntl::{FcntlArg, fcntl};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// The connection to the kernel.
pub const FUSE: &str = "fuse";
pub const NOTES: &str = "notes";
/// Copies of the files that a server reads at its start.
pub const INPUTS: &str = "inputs";
/// The socket of `mount::verdict`.
pub const VERDICT: &str = "socket verdict";
/// The names of sockets begin like this. They belong to one network namespace.
pub const SOCKET: &str = "socket ";
/// The name of a locked directory of the stage is this, and its path.
pub const STAGE: &str = "stage ";

#[derive(Debug, Default)]
pub struct Held(pub(super) Vec<(OsString, OwnedFd)>);

/// Who uses the notes. Each locks a byte of them, and the kernel unlocks it when that process ends.
#[derive(Clone, Copy, Debug)]
pub enum Role {
    Keeper,
    Server,
}

impl Held {
    /// Adds a copy of the descriptor.
    ///
    /// # Errors
    /// This process has too many.
    pub fn add(&mut self, name: impl Into<OsString>, fd: impl AsFd) -> io::Result<()> {
        fd.as_fd().try_clone_to_owned().map(|fd| self.0.push((name.into(), fd)))
    }

    pub fn get(&self, name: &str) -> Option<BorrowedFd<'_>> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, fd)| fd.as_fd())
    }

    pub fn take(&mut self, name: &str) -> Option<OwnedFd> {
        self.0.extract_if(.., |(known, _)| known == name).next().map(|(_, fd)| fd)
    }

    pub fn take_stage(&mut self) -> Vec<(PathBuf, File)> {
        let dirs = self.0.extract_if(.., |(name, _)| name.as_bytes().starts_with(STAGE.as_bytes()));
        dirs.map(|(name, fd)| (OsStr::from_bytes(&name.as_bytes()[STAGE.len()..]).into(), fd.into())).collect()
    }

    /// False: another process is the keeper. The lock ends when this process closes any descriptor of the notes.
    pub fn lock(&self, role: Role) -> bool {
        // The last server may not have ended yet.
        let lock = byte_of(role, if matches!(role, Role::Server) { libc::F_RDLCK } else { libc::F_WRLCK });
        self.get(NOTES).is_some_and(|notes| fcntl(notes, FcntlArg::F_SETLK(&lock)).is_ok())
    }

    /// Whether another process has this role.
    pub(super) fn is_locked(&self, role: Role) -> bool {
        let mut lock = byte_of(role, libc::F_WRLCK);
        let is_known = self.get(NOTES).is_some_and(|notes| fcntl(notes, FcntlArg::F_GETLK(&mut lock)).is_ok());
        is_known && i32::from(lock.l_type) != libc::F_UNLCK
    }
}

fn byte_of(role: Role, mode: i32) -> libc::flock {
    let (l_type, l_whence) = (mode as _, libc::SEEK_SET as _);
    libc::flock { l_type, l_whence, l_start: role as _, l_len: 1, l_pid: 0 }
}
