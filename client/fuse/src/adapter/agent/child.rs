//! Makes system calls in a child process that shares this one's memory, and has only one of its descriptors.
//!
//! A thread that waits for its own mount would keep `/dev/fuse` open after `kill -9`, and then nobody would answer.

use nix::errno::Errno;
use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use std::ffi::{c_int, c_void};
use std::io::IoSliceMut;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::sync::atomic::AtomicU32;

/// The number of the child's only descriptor.
pub const INHERITED: RawFd = 0;
const STACK_BYTES: usize = 64 << 10;

struct Task<'a> {
    descriptor: RawFd,
    work: &'a dyn Fn() -> Result<(), Errno>,
}

/// Blocks until the child has ended. The kernel stores the child's id in `process` before the child runs.
///
/// # Safety
/// `work` only makes system calls. It may be killed at any point, so it must not allocate, lock or panic.
pub unsafe fn run(
    descriptor: BorrowedFd<'_>,
    process: &AtomicU32,
    work: &dyn Fn() -> Result<(), Errno>,
) -> Result<(), Errno> {
    let mut task = Task { descriptor: descriptor.as_raw_fd(), work };
    let mut stack = Vec::<u128>::with_capacity(STACK_BYTES / size_of::<u128>());
    let top = stack.spare_capacity_mut().as_mut_ptr_range().end.cast();
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::CLONE_PARENT_SETTID;
    let signals = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
    // SAFETY: this thread stands still until the child has ended. The child runs no handler, and writes only to its
    // stack and to this thread's errno.
    let child = Errno::result(unsafe { libc::clone(start, top, flags, (&raw mut task).cast(), process.as_ptr()) });
    signals.thread_set_mask()?;
    loop {
        match waitpid(Pid::from_raw(child?), Some(WaitPidFlag::__WALL)) {
            Ok(WaitStatus::Exited(_, 0)) => return Ok(()),
            Ok(WaitStatus::Exited(_, errno)) => return Err(Errno::from_raw(errno)),
            // A seccomp filter forbids the call.
            Ok(WaitStatus::Signaled(_, Signal::SIGSYS, _)) => return Err(Errno::EPERM),
            Ok(_) => return Err(Errno::EINTR),
            Err(Errno::EINTR) => {}
            Err(errno) => return Err(errno),
        }
    }
}

extern "C" fn start(task: *mut c_void) -> c_int {
    // SAFETY: `run` keeps the task alive, and the descriptors are the child's own copies.
    let result = unsafe {
        let task = &*task.cast::<Task<'_>>();
        Errno::result(libc::dup2(task.descriptor, INHERITED))
            .and_then(|_| Errno::result(libc::syscall(libc::SYS_close_range, INHERITED + 1, u32::MAX, 0)))
            .and_then(|_| (task.work)())
    };
    result.map_or_else(|errno| errno as c_int, |()| 0)
}

/// Sends a descriptor over the child's inherited socket. nix's `sendmsg` would allocate.
pub fn send(descriptor: RawFd) -> Result<(), Errno> {
    #[repr(C)]
    struct Rights {
        header: libc::cmsghdr,
        descriptor: RawFd,
    }
    // SAFETY: both structures are valid as zeros, and live as long as the call.
    unsafe {
        let mut rights = Rights { header: std::mem::zeroed(), descriptor };
        rights.header.cmsg_len = libc::CMSG_LEN(size_of::<RawFd>() as u32) as _;
        rights.header.cmsg_level = libc::SOL_SOCKET;
        rights.header.cmsg_type = libc::SCM_RIGHTS;
        let mut message: libc::msghdr = std::mem::zeroed();
        message.msg_control = (&raw mut rights).cast();
        message.msg_controllen = size_of::<Rights>() as _;
        Errno::result(libc::syscall(libc::SYS_sendmsg, INHERITED, &raw const message, 0)).map(drop)
    }
}

/// Takes the descriptor that a child has sent.
pub fn receive(socket: BorrowedFd<'_>) -> Result<OwnedFd, Errno> {
    let mut control = nix::cmsg_space!(RawFd);
    let mut no_bytes = [IoSliceMut::new(&mut [])];
    let flags = MsgFlags::MSG_CMSG_CLOEXEC | MsgFlags::MSG_DONTWAIT;
    let message = recvmsg::<()>(socket.as_raw_fd(), &mut no_bytes, Some(&mut control), flags)?;
    match message.cmsgs()?.next() {
        // SAFETY: the kernel has just made the descriptor for this process.
        Some(ControlMessageOwned::ScmRights(sent)) if sent.len() == 1 => Ok(unsafe { OwnedFd::from_raw_fd(sent[0]) }),
        _ => Err(Errno::EMFILE),
    }
}
