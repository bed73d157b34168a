//! Makes system calls in a child process that shares this one's memory, and has only the descriptors that it needs.
//!
//! A thread that waits for its own mount keeps `/dev/fuse` open after `kill -9`, until the next server answers or the
//! guard ends the mount. So the calling thread makes the calls itself only if the system refuses a child.

use nix::errno::Errno;
use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, chdir, gettid};
use std::ffi::{c_int, c_void};
use std::io::IoSliceMut;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

const STACK_BYTES: usize = 64 << 10;
/// The exit code of a child that cannot close descriptors, as before Linux 5.9. No errno has this number.
const NOT_BEGUN: c_int = 255;

struct Task<'a> {
    /// In ascending order.
    descriptors: Vec<RawFd>,
    work: &'a dyn Fn() -> Result<(), Errno>,
}

/// Blocks until `work` has ended. Before it begins, `thread` has the id that its requests will carry.
///
/// # Safety
/// `work` only makes system calls. It may be killed at any point, so it must not allocate, lock or panic.
pub unsafe fn run(
    descriptors: &[RawFd],
    thread: &AtomicU32,
    work: &dyn Fn() -> Result<(), Errno>,
) -> Result<(), Errno> {
    let mut task = Task { descriptors: descriptors.to_vec(), work };
    task.descriptors.sort_unstable();
    let mut stack = Vec::<u128>::with_capacity(STACK_BYTES / size_of::<u128>());
    let top = stack.spare_capacity_mut().as_mut_ptr_range().end.cast();
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::CLONE_PARENT_SETTID;
    let signals = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
    // SAFETY: this thread stands still until the child has ended. The child runs no handler, and writes only to its
    // stack and to this thread's errno.
    let child = Errno::result(unsafe { libc::clone(start, top, flags, (&raw mut task).cast(), thread.as_ptr()) });
    let result = child.ok().and_then(wait).unwrap_or_else(|| run_here(thread, work));
    signals.thread_set_mask()?;
    result
}

/// None: the child has not begun its work.
fn wait(child: c_int) -> Option<Result<(), Errno>> {
    loop {
        return Some(match waitpid(Pid::from_raw(child), Some(WaitPidFlag::__WALL)) {
            Ok(WaitStatus::Exited(_, 0)) => Ok(()),
            Ok(WaitStatus::Exited(_, NOT_BEGUN)) => return None,
            Ok(WaitStatus::Exited(_, errno)) => Err(Errno::from_raw(errno)),
            // A seccomp filter forbids the call.
            Ok(WaitStatus::Signaled(_, Signal::SIGSYS, _)) => Err(Errno::EPERM),
            Ok(_) => Err(Errno::EINTR),
            Err(Errno::EINTR) => continue,
            Err(errno) => Err(errno),
        });
    }
}

fn run_here(thread: &AtomicU32, work: &dyn Fn() -> Result<(), Errno>) -> Result<(), Errno> {
    // SAFETY: only gives this thread a working directory of its own, which `work` may change.
    Errno::result(unsafe { libc::unshare(libc::CLONE_FS) })?;
    thread.store(gettid().as_raw() as u32, SeqCst);
    let result = work();
    // A working directory keeps its mount busy.
    chdir("/").and(result)
}

extern "C" fn start(task: *mut c_void) -> c_int {
    // SAFETY: `run` keeps the task alive.
    let task = unsafe { &*task.cast::<Task<'_>>() };
    if close_others(&task.descriptors).is_err() {
        return NOT_BEGUN;
    }
    (task.work)().map_or_else(|errno| errno as c_int, |()| 0)
}

fn close_others(kept: &[RawFd]) -> Result<(), Errno> {
    // SAFETY: the descriptors are the child's own copies.
    let close =
        |first: RawFd, last: RawFd| Errno::result(unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) });
    let mut first = 0;
    for &descriptor in kept {
        if first < descriptor {
            close(first, descriptor - 1)?;
        }
        first = descriptor + 1;
    }
    close(first, RawFd::MAX).map(drop)
}

/// Sends a descriptor over a socket. nix's `sendmsg` would allocate.
pub fn send(socket: BorrowedFd<'_>, descriptor: BorrowedFd<'_>) -> Result<(), Errno> {
    #[repr(C)]
    struct Rights {
        header: libc::cmsghdr,
        descriptor: RawFd,
    }
    // SAFETY: both structures are valid as zeros, and live as long as the call.
    unsafe {
        let mut rights = Rights { header: std::mem::zeroed(), descriptor: descriptor.as_raw_fd() };
        rights.header.cmsg_len = libc::CMSG_LEN(size_of::<RawFd>() as u32) as _;
        rights.header.cmsg_level = libc::SOL_SOCKET;
        rights.header.cmsg_type = libc::SCM_RIGHTS;
        let mut message: libc::msghdr = std::mem::zeroed();
        message.msg_control = (&raw mut rights).cast();
        message.msg_controllen = size_of::<Rights>() as _;
        Errno::result(libc::syscall(libc::SYS_sendmsg, socket.as_raw_fd(), &raw const message, 0)).map(drop)
    }
}

/// Takes the descriptor that a child has sent.
pub fn receive(socket: BorrowedFd<'_>) -> Result<OwnedFd, Errno> {
    let mut control = nix::cmsg_space!(RawFd);
    let mut no_bytes = [IoSliceMut::new(&mut [])];
    let flags = MsgFlags::MSG_CMSG_CLOEXEC | MsgFlags::MSG_DONTWAIT;
    let message = recvmsg::<()>(socket.as_raw_fd(), &mut no_bytes, Some(&mut control), flags)?;
    match message.cmsgs().map_err(|_| Errno::EMFILE)?.next() {
        // SAFETY: the kernel has just made the descriptor for this process.
        Some(ControlMessageOwned::ScmRights(sent)) if sent.len() == 1 => Ok(unsafe { OwnedFd::from_raw_fd(sent[0]) }),
        _ => Err(Errno::EMFILE),
    }
}
