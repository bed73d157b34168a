//! Makes a crash end the server as `kill -9` does.
//!
//! For a signal that dumps core, the kernel first waits for all threads, even if core dumps are off. One of them may
//! wait for this mount, and so for the next server, which starts only after this one has ended.

use nix::libc;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};

const DUMP_CORE: [Signal; 10] = [
    Signal::SIGABRT,
    Signal::SIGBUS,
    Signal::SIGFPE,
    Signal::SIGILL,
    Signal::SIGQUIT,
    Signal::SIGSEGV,
    Signal::SIGSYS,
    Signal::SIGTRAP,
    Signal::SIGXCPU,
    Signal::SIGXFSZ,
];

extern "C" fn exit(signal: libc::c_int) {
    // SAFETY: allowed in a signal handler.
    unsafe { libc::_exit(128 + signal) }
}

/// From now on, such a signal ends the process with the exit code 128 plus its number.
pub(crate) fn exit_without_core_dump() -> nix::Result<()> {
    // The alternate stack is for a stack overflow.
    let action = SigAction::new(SigHandler::Handler(exit), SaFlags::SA_ONSTACK, SigSet::all());
    for signal in DUMP_CORE {
        // SAFETY: the handler makes one system call.
        let old = unsafe { sigaction(signal, &action) }?;
        let can_be_ignored = matches!(signal, Signal::SIGQUIT | Signal::SIGXCPU | Signal::SIGXFSZ);
        if can_be_ignored && matches!(old.handler(), SigHandler::SigIgn) {
            // SAFETY: installs no handler.
            unsafe { sigaction(signal, &old) }?;
        }
    }
    Ok(())
}
