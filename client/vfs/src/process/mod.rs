//! Process: what /proc tells about a thread of another program. The program may wait for this mount, and in execve(2)
//! the kernel holds most files of its directory back until the mount has answered. So only this module reads there, and
//! says what may wait.
//!
//! On Linux 6.18, execve(2) holds these back until it has closed the files that are close-on-exec, and that close waits
//! until the mount has saved their data: `stat`, `wchan`, `syscall`, `stack`, `io`, `maps`, `environ`, `auxv`,
//! `personality`, and the links `exe`, `cwd`, `fd/N` and `ns/N`. These answer at once: `status`, `schedstat`, `comm`,
//! `statm`, `cmdline`, `limits`, `cgroup` and `mountinfo`. Two rules follow:
//!
//! - This module reads `status` and `schedstat` freely. It reads `syscall` only for a thread that waits for this mount.
//!   That is safe, because an execve(2) in the same process must first end that thread. It reads `stat` of a closing
//!   thread only once `status` shows that the thread is exiting. Its other reads of blocking files have a timeout:
//!   `mem` for a lookup of `.stats`, `.accesslog` or `.config`, and `fd`, `maps` and `stat` while a lock is lost.
//! - Queries about threads that do not wait for the mount have a thread of their own
//!   (`client/fuse/src/adapter/names.rs`). Even `status` may delay its reader: if the process ends meanwhile, the
//!   reader frees its memory, and writes back its mapped files.

mod access;
pub(crate) mod descriptions;
pub(crate) mod dying;
pub(crate) mod flocks;
pub mod mounts;
pub(crate) mod open_files;
pub(crate) mod removers;
pub mod system_call;
pub(crate) mod tree;

pub use access::with_access_to;
pub use dying::Lives;

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;
use system_call::SystemCall;

/// /proc/N/status of a thread.
#[derive(Debug)]
pub struct Status(String);

impl Status {
    /// # Errors
    /// NotFound or ESRCH: the thread has ended, or is not visible here.
    pub fn read(thread: u32) -> io::Result<Status> {
        // The kernel cuts the name of a program after 15 bytes, also within a character.
        let text = fs::read(format!("/proc/{thread}/status"))?;
        Ok(Status(String::from_utf8_lossy(&text).into_owned()))
    }

    pub fn field(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
    }

    /// Whether the thread has this name.
    pub fn is_called(&self, name: &str) -> bool {
        self.field("Name") == Some(name)
    }

    /// The letter for the thread's state, see proc(5).
    pub fn state(&self) -> Option<char> {
        self.field("State")?.chars().next()
    }

    /// Number of the thread in its own pid namespace, if that is another one than here.
    pub fn inner_number(&self) -> Option<u32> {
        self.field("NSpid")?.split_ascii_whitespace().skip(1).last()?.parse().ok()
    }

    /// Supplementary groups.
    pub fn groups(&self) -> Vec<u32> {
        let groups = self.field("Groups").unwrap_or_default();
        groups.split_ascii_whitespace().filter_map(|gid| gid.parse().ok()).collect()
    }

    /// The ids with which it uses files.
    pub(crate) fn file_ids(&self) -> Option<(u32, u32)> {
        let last = |name| self.field(name)?.split_ascii_whitespace().last()?.parse().ok();
        last("Uid").zip(last("Gid"))
    }

    /// Whether a thread that waits for a mount has a signal to take, which is neither blocked nor ignored. One for its
    /// process counts only if the kernel has chosen this thread (client/vfs/src/interrupt.rs).
    pub(crate) fn has_signal(&self) -> bool {
        let mask = |name| self.field(name).and_then(|mask| u64::from_str_radix(mask, 16).ok()).unwrap_or(0);
        let shared = if matches!(self.state(), Some('S' | 'R')) { 0 } else { mask("ShdPnd") };
        (mask("SigPnd") | shared) & !mask("SigBlk") & !mask("SigIgn") != 0
    }
}

/// Whether /proc has the numbers of this process's pid namespace.
pub fn has_own_proc() -> bool {
    fs::read_link("/proc/self").is_ok_and(|pid| pid.to_string_lossy() == std::process::id().to_string())
}

/// The words of a process's command line. Call it only where waiting does no harm: the process may hang.
pub fn command_line(process: u32) -> io::Result<Vec<String>> {
    let text = fs::read(format!("/proc/{process}/cmdline"))?;
    Ok(text.split(|byte| *byte == 0).map(|word| String::from_utf8_lossy(word).into_owned()).collect())
}

/// The numbers in a directory of /proc.
fn numbers_in(dir: String) -> impl Iterator<Item = u32> {
    fs::read_dir(dir).into_iter().flatten().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}

/// All visible processes.
pub fn all() -> impl Iterator<Item = u32> {
    numbers_in("/proc".to_owned())
}

pub fn threads_of(process: u32) -> impl Iterator<Item = u32> {
    numbers_in(format!("/proc/{process}/task"))
}

/// The text of a process's mount table.
pub fn mount_table(process: u32) -> io::Result<Vec<u8>> {
    fs::read(format!("/proc/{process}/mountinfo"))
}

/// Whether a process has the mount namespace of this one. It waits for a process in execve(2).
pub fn shares_mount_namespace(process: u32) -> bool {
    fs::read_link("/proc/self/ns/mnt").ok() == fs::read_link(format!("/proc/{process}/ns/mnt")).ok()
}

/// Opens the program that a process runs, also if it was removed. It waits for a process in execve(2).
pub fn program_file(process: u32) -> io::Result<fs::File> {
    fs::File::open(format!("/proc/{process}/exe"))
}

pub(crate) fn program_path(waiting_thread: u32) -> io::Result<PathBuf> {
    with_access_to(waiting_thread, || fs::read_link(format!("/proc/{waiting_thread}/exe")))
}

/// `uid_map` or `gid_map` of a thread.
pub fn id_map(thread: u32, map: &str) -> io::Result<String> {
    fs::read_to_string(format!("/proc/{thread}/{map}"))
}

/// A thread's time on cores, nanoseconds. None if /proc does not tell.
pub fn ran_ns(thread: u32) -> Option<u64> {
    fs::read_to_string(format!("/proc/{thread}/schedstat")).ok()?.split(' ').next()?.parse().ok()
}

/// A field of /proc/N/stat by its number in proc(5), from 3 on. It waits for a process in execve(2).
pub(crate) fn stat_field(thread: u32, number: usize) -> Option<u64> {
    let stat = fs::read(format!("/proc/{thread}/stat")).ok()?;
    String::from_utf8_lossy(&stat).rsplit_once(')')?.1.split_ascii_whitespace().nth(number - 3)?.parse().ok()
}

/// Since the boot. It waits as `stat_field` does.
fn start(process: u32) -> Option<Duration> {
    const STARTTIME: usize = 22;
    const TICK_MS: u64 = 10;
    Some(Duration::from_millis(stat_field(process, STARTTIME)? * TICK_MS))
}

pub(crate) fn is_visible(thread: u32) -> bool {
    fs::exists(format!("/proc/{thread}")).unwrap_or(false)
}

/// Whether a thread waits outside of any system call. Only root is told. It waits as `stat_field` does.
pub(crate) fn waits_in_fault(thread: u32) -> bool {
    const PATIENCE: Duration = Duration::from_millis(20);
    SystemCall::read(thread, PATIENCE) == Some(SystemCall::PageFault)
}

/// The path that a thread opens only to read it. None: it does something else, or /proc does not tell. Call it only for
/// a thread that waits for this mount, and with a deadline: the memory of its process may be busy.
pub(crate) fn path_opened_to_read(waiting_thread: u32, patience: Duration) -> Option<Vec<u8>> {
    let SystemCall::OpenToRead { path_address } = SystemCall::read(waiting_thread, patience)? else { return None };
    let mut path = vec![0; libc::PATH_MAX as usize];
    let memory = with_access_to(waiting_thread, || fs::File::open(format!("/proc/{waiting_thread}/mem"))).ok()?;
    memory.read_at(&mut path, path_address).ok()?;
    path.truncate(path.iter().position(|byte| *byte == 0)?);
    Some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(text: &str) -> Status {
        Status(text.to_owned())
    }

    fn signals(thread: u64, shared: u64, blocked: u64, ignored: u64) -> Status {
        Status(format!(
            "Name:\tx\nSigPnd:\t{thread:016x}\nShdPnd:\t{shared:016x}\nSigBlk:\t{blocked:016x}\nSigIgn:\t{ignored:016x}\n"
        ))
    }

    #[test]
    fn groups_and_state_are_found_by_their_names() {
        let shown = status("Name:\tState: Z\nState:\tS (sleeping)\nGroups:\t4 24 1000 \nVmPeak:\t1 kB\n");
        assert_eq!((shown.groups(), shown.state()), (vec![4, 24, 1000], Some('S')));
        assert_eq!(status("Name:\tx\nGroups:\t\n").groups(), [0u32; 0]);
        assert_eq!((status("").groups(), status("").state()), (vec![], None));
        assert_eq!(status("NSpid:\t4711\t1\n").inner_number(), Some(1));
        assert_eq!(status("NSpid:\t4711\n").inner_number(), None);
    }

    #[test]
    fn a_signal_counts_unless_it_is_blocked_or_ignored() {
        assert!(!signals(0, 0, 0, 0).has_signal());
        assert!(signals(0x100, 0, 0, 0).has_signal());
        assert!(signals(0, 2, 1, 1).has_signal());
        assert!(!signals(2, 0, 2, 0).has_signal());
        assert!(!signals(0, 2, 0, 2).has_signal());
        assert!(!status("Name:\tx\n").has_signal());
    }
}
