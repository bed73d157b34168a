//! No notification lowers the kernel's size of a file. So the mount calls stat(2) on it until a reply has counted.
//!
//! A process without descriptors does that. A thread that waits for its own mount would keep the server from dying.

use holdfast_vfs::process;
use nix::sys::signal::{SigSet, SigmaskHow};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use std::ffi::{CString, c_int, c_void};
use std::io;
use std::time::Duration;

const TRIES_MAX: usize = 100;
const STACK_BYTES: usize = 64 << 10;
/// For the thread to fall asleep after its request.
const PATIENCE: Duration = Duration::from_secs(1);

/// Of the file that this thread waits to lock. True: the kernel has no larger size than the last reply.
pub(super) fn file_of(thread: u32) -> io::Result<bool> {
    let Some(path) = process::file_being_locked(thread, PATIENCE) else { return Ok(false) };
    process::with_access_to(thread, || {
        // Fails if the child could not follow the link either. The child inherits the ids of this thread.
        std::fs::read_link(&path)?;
        stat_in_child(&path)
    })
}

fn stat_in_child(path: &str) -> io::Result<bool> {
    let path = CString::new(path)?;
    let mut stack = vec![0_u128; STACK_BYTES / size_of::<u128>()];
    let signals = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
    let (top, flags) = (stack.as_mut_ptr_range().end.cast(), libc::CLONE_VM | libc::CLONE_VFORK);
    // SAFETY: this thread stands still until the child has ended. The child runs no handler, only makes system calls,
    // and writes only to its stack and to this thread's errno.
    let child = nix::errno::Errno::result(unsafe { libc::clone(ask, top, flags, path.as_ptr().cast_mut().cast()) });
    signals.thread_set_mask()?;
    Ok(matches!(waitpid(Pid::from_raw(child?), Some(WaitPidFlag::__WALL))?, WaitStatus::Exited(_, 0)))
}

extern "C" fn ask(path: *mut c_void) -> c_int {
    // SAFETY: `path` is a C string, and `found` lives as long as the call.
    let size = |how: c_int| unsafe {
        let mut found: libc::statx = std::mem::zeroed();
        let result = libc::syscall(libc::SYS_statx, libc::AT_FDCWD, path, how, libc::STATX_SIZE, &raw mut found);
        (result == 0).then_some(found.stx_size)
    };
    // SAFETY: they are the child's own copies.
    if unsafe { libc::syscall(libc::SYS_close_range, 0, u32::MAX, 0) } != 0 {
        return 1;
    }
    let mut sizes = (0..TRIES_MAX).map_while(|_| size(libc::AT_STATX_FORCE_SYNC).zip(size(libc::AT_STATX_DONT_SYNC)));
    c_int::from(!sizes.any(|(replied, cached)| cached <= replied))
}
