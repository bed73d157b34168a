//! The system calls of the agent.
//!
//! Invariant: none allocates, so a child that shares the server's memory can make them.

use holdfast_vfs::Device;
use nix::errno::Errno;
use std::ffi::{CStr, c_int, c_long};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::ptr::null;

/// The kernel sends the removal of this attribute with the inode's lock held, and checks no permission for its prefix.
pub(crate) const LOCK_XATTR: &CStr = c"system.holdfast.lock";
/// The reply to that removal. After a success, the kernel would tell inotify of a change.
pub(crate) const LOCK_REPLY: Errno = Errno::ENODATA;

/// A descriptor with O_PATH needs no permission, and neither its open nor its close sends a request.
const OPEN_FLAGS: c_int = libc::O_PATH | libc::O_NOFOLLOW | libc::O_CLOEXEC;
/// Of `linux/mount.h`. The first is FSOPEN_CLOEXEC and FSMOUNT_CLOEXEC.
const CLOEXEC: c_int = 1;
const FSCONFIG_SET_STRING: c_int = 1;
const FSCONFIG_CMD_CREATE: c_int = 6;

/// # Safety
/// `result` is that of a system call that returns a new descriptor.
unsafe fn opened(result: c_long) -> Result<OwnedFd, Errno> {
    // SAFETY: nobody else knows the descriptor.
    Errno::result(result).map(|descriptor| unsafe { OwnedFd::from_raw_fd(descriptor as RawFd) })
}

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

/// Mounts the filesystem of a connection once more, in no directory, and opens its root. Sends no request.
/// `fuse`: the number of the connection's descriptor. Needs CAP_SYS_ADMIN and Linux 5.15.
pub(crate) fn mount_privately(fuse: &CStr) -> Result<OwnedFd, Errno> {
    // SAFETY: all pointers are C strings or null.
    unsafe {
        let context = opened(libc::syscall(libc::SYS_fsopen, c"fuse".as_ptr(), CLOEXEC))?;
        let configure = |command: c_int, key: *const libc::c_char, value: *const libc::c_char| {
            Errno::result(libc::syscall(libc::SYS_fsconfig, context.as_raw_fd(), command, key, value, 0))
        };
        // Without the other options, the kernel can only find the existing filesystem (`fuse_get_tree`).
        configure(FSCONFIG_SET_STRING, c"fd".as_ptr(), fuse.as_ptr())?;
        configure(FSCONFIG_CMD_CREATE, null(), null())?;
        let mount = opened(libc::syscall(libc::SYS_fsmount, context.as_raw_fd(), CLOEXEC, 0))?;
        // The close of `mount` waits for an RCU grace period. That of a plain descriptor does not.
        let flags = libc::AT_EMPTY_PATH | libc::O_CLOEXEC;
        opened(libc::syscall(libc::SYS_open_tree, mount.as_raw_fd(), c"".as_ptr(), flags))
    }
}

/// EXDEV: the path leads to no directory of this device.
pub(crate) fn open_mount_point(path: &CStr, device: Device) -> Result<OwnedFd, Errno> {
    let root = open_by_name(libc::AT_FDCWD, path)?;
    let found = stat(root.as_raw_fd(), libc::AT_STATX_DONT_SYNC)?;
    let is_directory = u32::from(found.stx_mode) & libc::S_IFMT == libc::S_IFDIR;
    if is_directory && Device::of(&found) == device { Ok(root) } else { Err(Errno::EXDEV) }
}

pub(crate) fn open_by_name(directory: RawFd, path: &CStr) -> Result<OwnedFd, Errno> {
    // SAFETY: the path is a C string.
    unsafe { opened(libc::syscall(libc::SYS_openat, directory, path.as_ptr(), OPEN_FLAGS)) }
}

/// Changes the working directory, for calls that refuse a descriptor with O_PATH.
pub(crate) fn enter(directory: RawFd) -> Result<(), Errno> {
    // SAFETY: a plain system call.
    Errno::result(unsafe { libc::fchdir(directory) }).map(drop)
}

/// Opens an inode in the filesystem of the working directory. Needs CAP_DAC_READ_SEARCH.
pub(crate) fn open_by_handle(node: u64, generation: u64) -> Result<OwnedFd, Errno> {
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
    unsafe { opened(libc::syscall(libc::SYS_open_by_handle_at, libc::AT_FDCWD, &raw const handle, OPEN_FLAGS)) }
}

/// Holds the lock of a file until the mount replies. fremovexattr(2) refuses a descriptor with O_PATH.
pub fn lock(path: &CStr) -> Result<(), Errno> {
    // SAFETY: both arguments are C strings.
    match Errno::result(unsafe { libc::removexattr(path.as_ptr(), LOCK_XATTR.as_ptr()) }) {
        Ok(_) | Err(LOCK_REPLY) => Ok(()),
        Err(errno) => Err(errno),
    }
}
