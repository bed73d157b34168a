//! The system calls of the agent.
//!
//! Invariant: none allocates, so a child that shares the server's memory can make them.

use super::child::INHERITED;
use nix::errno::Errno;
use std::ffi::{CStr, c_int};
use std::os::fd::RawFd;

/// The kernel sends the removal of this attribute with the inode's lock held, and checks no permission for its prefix.
pub const LOCK_XATTR: &CStr = c"system.holdfast.lock";
/// The reply to that removal. After a success, the kernel would tell inotify of a change.
pub const LOCK_REPLY: Errno = Errno::ENODATA;

/// A descriptor with O_PATH needs no permission, and neither its open nor its close sends a request.
const OPEN_FLAGS: c_int = libc::O_PATH | libc::O_NOFOLLOW;

/// `sync`: AT_STATX_FORCE_SYNC sends a getattr. AT_STATX_DONT_SYNC only reads the kernel's inode.
pub fn stat(descriptor: RawFd, sync: c_int) -> Result<libc::statx, Errno> {
    let flags = libc::AT_EMPTY_PATH | sync;
    // SAFETY: the structure is valid as zeros, and lives as long as the call.
    unsafe {
        let mut found: libc::statx = std::mem::zeroed();
        let result = libc::syscall(libc::SYS_statx, descriptor, c"".as_ptr(), flags, libc::STATX_SIZE, &raw mut found);
        Errno::result(result).map(|_| found)
    }
}

pub fn open_by_name(path: &CStr) -> Result<RawFd, Errno> {
    // SAFETY: the path is a C string.
    Errno::result(unsafe { libc::syscall(libc::SYS_openat, libc::AT_FDCWD, path.as_ptr(), OPEN_FLAGS) } as RawFd)
}

/// Makes the root of the mount the working directory. EXDEV: the path leads to another filesystem by now.
pub fn enter(mount_point: &CStr, device: (u32, u32)) -> Result<(), Errno> {
    let root = open_by_name(mount_point)?;
    let found = stat(root, libc::AT_STATX_DONT_SYNC)?;
    if (found.stx_dev_major, found.stx_dev_minor) != device {
        return Err(Errno::EXDEV);
    }
    // SAFETY: a plain system call.
    Errno::result(unsafe { libc::fchdir(root) }).map(drop)
}

/// Opens an inode in the filesystem of the working directory. Needs CAP_DAC_READ_SEARCH.
pub fn open_by_handle(node: u64, generation: u64) -> Result<RawFd, Errno> {
    /// `struct file_handle`, as `fuse_encode_fh` fills it.
    #[repr(C)]
    struct Handle {
        len: u32,
        kind: c_int,
        words: [u32; 3],
    }
    const FILEID_INO64_GEN: c_int = 0x81;
    let words = [(node >> 32) as u32, node as u32, generation as u32];
    let handle = Handle { len: size_of_val(&words) as u32, kind: FILEID_INO64_GEN, words };
    // SAFETY: the handle lives as long as the call.
    let opened = unsafe { libc::syscall(libc::SYS_open_by_handle_at, libc::AT_FDCWD, &raw const handle, OPEN_FLAGS) };
    Errno::result(opened as RawFd)
}

/// Holds the lock of the child's inherited file until the mount replies.
pub fn lock() -> Result<(), Errno> {
    // fremovexattr(2) refuses a descriptor with O_PATH.
    const PATH: &CStr = c"/proc/self/fd/0";
    const _: () = assert!(INHERITED == 0);
    // SAFETY: both arguments are C strings.
    match Errno::result(unsafe { libc::removexattr(PATH.as_ptr(), LOCK_XATTR.as_ptr()) }) {
        Ok(_) | Err(LOCK_REPLY) => Ok(()),
        Err(errno) => Err(errno),
    }
}
