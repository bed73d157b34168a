//! Undoes the signal settings that a program inherits through execve(2).

use std::ffi::c_int;
use std::mem::MaybeUninit;

/// Blocks exactly the signals in `blocked`. Call it before the first thread starts: threads inherit the mask.
///
/// SIGCHLD gets its default action, because the kernel discards the exit status of children while it is ignored. Other
/// ignored signals stay so, as nohup(1) expects. A handler or a signalfd(2) gets them all the same.
pub fn reset(blocked: &[c_int]) {
    let mut mask = MaybeUninit::<libc::sigset_t>::zeroed();
    // SAFETY: the set outlives the calls, and no handler is installed. The calls fail only for unknown signals.
    unsafe {
        libc::signal(libc::SIGCHLD, libc::SIG_DFL);
        libc::sigemptyset(mask.as_mut_ptr());
        for signal in blocked {
            libc::sigaddset(mask.as_mut_ptr(), *signal);
        }
        libc::pthread_sigmask(libc::SIG_SETMASK, mask.as_ptr(), std::ptr::null_mut());
    }
}
