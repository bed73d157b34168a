//! Whether a thread that waits for the mount will never return to its program. FUSE does not name the signal.

use super::{Status, has_own_proc, stat_field, tree};
use holdfast_common::lru::Lru;
use libc::{SIGCHLD, SIGCONT, SIGKILL, SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG, SIGWINCH};
use parking_lot::Mutex;
use std::io::{self, Read};

/// By default, these are ignored or stop the process.
const HARMLESS: [i32; 8] = [SIGCHLD, SIGCONT, SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG, SIGWINCH];
const EXIT_CODE_FIELD: usize = 52;
const THREADS_KNOWN_MAX: usize = 1024;

/// The lives of the callers. The model of the kernel has its own processes.
pub trait Lives: Send + Sync {
    /// 0: the thread is hidden. Each write asks this.
    fn process_of(&self, thread: u32) -> u32;
    /// Whether a thread that waits for its close is exiting, by itself or by a signal. False for a hidden thread.
    fn is_exiting(&self, thread: u32) -> bool;
    fn is_killed(&self, thread: u32) -> bool;
}

/// The processes of this machine.
#[derive(Default)]
pub struct Machine {
    /// By thread. Numbers are reused, so each is only a guess.
    processes: Mutex<Lru<u32, u32, THREADS_KNOWN_MAX>>,
}

/// Much cheaper than a look at /proc.
fn has_thread(process: u32, thread: u32) -> bool {
    // SAFETY: signal 0 is only a check, and the call has no pointers.
    let result = unsafe { libc::syscall(libc::SYS_tgkill, process, thread, 0) };
    result == 0 || io::Error::last_os_error().raw_os_error() == Some(libc::EPERM)
}

impl Lives for Machine {
    fn process_of(&self, thread: u32) -> u32 {
        let guess = self.processes.lock().peek(&thread).copied().unwrap_or(thread);
        if thread == 0 || has_thread(guess, thread) {
            return guess;
        }
        let process = if has_own_proc() { tree::process_of(thread) } else { 0 };
        self.processes.lock().insert(thread, process);
        process
    }

    fn is_exiting(&self, thread: u32) -> bool {
        // A thread loses its memory before its files. This is the shortest file that shows it.
        let mut size = [0; 2];
        let read = std::fs::File::open(format!("/proc/{thread}/statm")).and_then(|mut file| file.read_exact(&mut size));
        read.is_ok() && &size == b"0 " && has_own_proc()
    }

    fn is_killed(&self, thread: u32) -> bool {
        is_killed(thread) && has_own_proc()
    }
}

fn bit(signal: i32) -> u64 {
    1 << (signal - 1)
}

/// The kernel turns most fatal signals into SIGKILL at once, but not those that dump core or follow another signal.
fn has_fatal_signal(status: &Status) -> bool {
    let mask = |name| status.field(name).and_then(|mask| u64::from_str_radix(mask, 16).ok()).unwrap_or(0);
    let survived = mask("SigBlk") | mask("SigIgn") | mask("SigCgt") | HARMLESS.map(bit).iter().sum::<u64>();
    // A debugger can discard all other signals.
    let is_traced = status.field("TracerPid").is_some_and(|tracer| tracer != "0");
    let fatal = if is_traced { bit(SIGKILL) } else { !survived };
    (mask("SigPnd") | mask("ShdPnd")) & fatal != 0
}

/// The wait status of a thread that is closing its files at its exit. None: it is not exiting.
pub fn exit_code(thread: u32, status: &Status) -> Option<i32> {
    // A thread loses its memory before its files. `stat` would wait for one in execve(2), which an exiting one is not.
    status.field("VmSize").is_none().then(|| stat_field(thread, EXIT_CODE_FIELD))?.map(|code| code as i32)
}

/// False for a process that exits by itself: its parent relies on its files being saved.
pub fn is_killed(thread: u32) -> bool {
    let Ok(status) = Status::read(thread) else { return false };
    has_fatal_signal(&status) || exit_code(thread, &status).is_some_and(|code| libc::WIFSIGNALED(code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_is_fatal_unless_something_keeps_it_from_ending_the_process() {
        let is_fatal = |signal, more: &str| has_fatal_signal(&Status(format!("ShdPnd:\t{:x}\n{more}", bit(signal))));
        assert!([SIGKILL, libc::SIGINT, libc::SIGQUIT, 64].into_iter().all(|signal| is_fatal(signal, "TracerPid:\t0")));
        assert!(!HARMLESS.into_iter().any(|signal| is_fatal(signal, "")));
        for obstacle in ["SigBlk:\t2", "SigIgn:\t2", "SigCgt:\t2", "TracerPid:\t7"] {
            assert!(!is_fatal(libc::SIGINT, obstacle) && is_fatal(SIGKILL, obstacle), "{obstacle}");
        }
    }
}
