//! Process: what /proc tells about a thread of another program. The program may wait for this mount, and in execve(2)
//! the kernel holds most files of its directory back until the mount has answered. So only this module reads there, and
//! says what may wait (docs/internals/kernel.md).

mod access;
pub(crate) mod descriptions;
pub(crate) mod dying;
pub(crate) mod open_files;
pub(crate) mod tree;

#[doc(hidden)]
pub use access::with_access_to;
#[doc(hidden)]
pub use dying::is_exiting;

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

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
    /// process counts only if the kernel has chosen this thread (docs/internals/kernel.md).
    pub fn has_signal(&self) -> bool {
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

/// `uid_map` or `gid_map` of a thread.
pub(crate) fn id_map(thread: u32, map: &str) -> io::Result<String> {
    fs::read_to_string(format!("/proc/{thread}/{map}"))
}

/// A thread's time on cores, nanoseconds. None if /proc does not tell.
pub fn ran_ns(thread: u32) -> Option<u64> {
    fs::read_to_string(format!("/proc/{thread}/schedstat")).ok()?.split(' ').next()?.parse().ok()
}

/// Whether a thread waits in fcntl(2) with F_OFD_SETLKW. Only root is told. Call it only for a thread that waits for
/// this mount: its process cannot be in execve(2), which would hold this file back.
pub fn locks_by_description(waiting_thread: u32) -> bool {
    system_call(waiting_thread).is_ok_and(|call| is_ofd_wait(&call))
}

fn system_call(thread: u32) -> io::Result<String> {
    with_access_to(thread, || fs::read_to_string(format!("/proc/{thread}/syscall")))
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
    waiting_call(thread, PATIENCE).is_some_and(|call| call.starts_with("-1 "))
}

fn waiting_call(waiting_thread: u32, patience: Duration) -> Option<String> {
    let began = Instant::now();
    loop {
        let call = system_call(waiting_thread).ok()?;
        // The thread has sent its request, and does not sleep yet.
        if !call.starts_with("running") || began.elapsed() > patience {
            return Some(call);
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Whether a thread waits in pwritev2(2) with RWF_APPEND. Only root is told. Call it aside, and with a deadline.
pub(crate) fn appends_by_flag(waiting_thread: u32, patience: Duration) -> bool {
    let call = waiting_call(waiting_thread, patience).unwrap_or_default();
    let mut words = call.split_ascii_whitespace();
    let is_write = words.next().and_then(|number| number.parse().ok()) == Some(libc::SYS_pwritev2);
    let flags = words.nth(5).and_then(|word| u64::from_str_radix(word.trim_start_matches("0x"), 16).ok());
    is_write && flags.is_some_and(|flags| flags & libc::RWF_APPEND as u64 != 0)
}

/// Only root is shown them, and only by a kernel with CONFIG_STACKTRACE.
pub(crate) fn shows_kernel_stacks() -> bool {
    static SHOWS: LazyLock<bool> = LazyLock::new(|| has_own_proc() && fs::read("/proc/thread-self/stack").is_ok());
    *SHOWS
}

/// Whether a thread waits in a permission check of FUSE. Call it aside, and with a deadline.
pub(crate) fn checks_permission(waiting_thread: u32, patience: Duration) -> bool {
    // The stack of a running thread may show the frames of its previous request.
    let sleeps = waiting_call(waiting_thread, patience).is_some_and(|call| !call.starts_with("running"));
    let stack = || fs::read_to_string(format!("/proc/{waiting_thread}/stack")).unwrap_or_default();
    sleeps && stack().contains(" fuse_permission+")
}

/// Whether a thread waits in rename(2). None: /proc does not tell. Call it aside, and with a deadline.
#[doc(hidden)]
pub fn is_renaming(waiting_thread: u32, patience: Duration) -> Option<bool> {
    let call = waiting_call(waiting_thread, patience).filter(|_| has_own_proc())?;
    Some(match call.split_ascii_whitespace().next()?.parse().ok()? {
        libc::SYS_renameat2 => true,
        #[cfg(target_arch = "x86_64")]
        libc::SYS_rename | libc::SYS_renameat => true,
        // renameat(2), which the crate libc does not name for each C library.
        #[cfg(target_arch = "aarch64")]
        38 => true,
        _ => false,
    })
}

/// A path to the file for whose lock a thread waits. Only root is told. Call it aside, and with a deadline.
#[doc(hidden)]
pub fn file_being_locked(waiting_thread: u32, patience: Duration) -> Option<String> {
    let call = waiting_call(waiting_thread, patience).filter(|_| has_own_proc())?;
    let mut words = call.split_ascii_whitespace();
    words.next()?.parse().ok().filter(|number| [libc::SYS_flock, libc::SYS_fcntl].contains(number))?;
    let fd = u64::from_str_radix(words.next()?.trim_start_matches("0x"), 16).ok()? as u32;
    Some(format!("/proc/{waiting_thread}/fd/{fd}"))
}

/// The path that a thread opens only to read it. None: it does something else, or /proc does not tell. Call it only for
/// a thread that waits for this mount, and with a deadline: the memory of its process may be busy.
pub fn path_opened_to_read(waiting_thread: u32, patience: Duration) -> Option<Vec<u8>> {
    let address = address_opened_to_read(&waiting_call(waiting_thread, patience)?)?;
    let mut path = vec![0; libc::PATH_MAX as usize];
    let memory = with_access_to(waiting_thread, || fs::File::open(format!("/proc/{waiting_thread}/mem"))).ok()?;
    memory.read_at(&mut path, address).ok()?;
    path.truncate(path.iter().position(|byte| *byte == 0)?);
    Some(path)
}

/// Where the path is, if a line of /proc/N/syscall opens a file only to read it.
fn address_opened_to_read(syscall: &str) -> Option<u64> {
    let mut words = syscall.split_ascii_whitespace();
    let before_path = match words.next()?.parse().ok()? {
        libc::SYS_openat => 1,
        #[cfg(target_arch = "x86_64")]
        libc::SYS_open => 0,
        _ => return None,
    };
    let mut numbers = words.skip(before_path).map(|word| u64::from_str_radix(word.trim_start_matches("0x"), 16).ok());
    let (address, flags) = (numbers.next()??, numbers.next()?? as i32);
    (flags & (libc::O_ACCMODE | libc::O_CREAT | libc::O_DIRECTORY | libc::O_PATH) == 0).then_some(address)
}

/// fcntl(2)'s F_OFD_SETLKW.
const F_OFD_SETLKW: u64 = 38;

/// Whether a line of /proc/N/syscall is fcntl(2) with F_OFD_SETLKW.
fn is_ofd_wait(syscall: &str) -> bool {
    let mut words = syscall.split_ascii_whitespace();
    let number = words.next().and_then(|number| number.parse().ok());
    let command = words.nth(1).and_then(|word| u64::from_str_radix(word.trim_start_matches("0x"), 16).ok());
    number == Some(libc::SYS_fcntl) && command == Some(F_OFD_SETLKW)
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

    #[test]
    fn a_lock_by_description_is_told_from_one_by_process() {
        assert!(is_ofd_wait(&format!("{} 0x3 0x26 0x7ffd 0x0 0x0 0x0 0x7ffe 0x7f35", libc::SYS_fcntl)));
        assert!(!is_ofd_wait(&format!("{} 0x3 0x7 0x7ffd 0x0 0x0 0x0 0x7ffe 0x7f35", libc::SYS_fcntl)));
        assert!(!is_ofd_wait("73 0x3 0x26"));
        assert!(!is_ofd_wait("running"));
    }
}
