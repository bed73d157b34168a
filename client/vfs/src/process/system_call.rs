//! The system call in which a thread waits for this mount. FUSE sends the same request for different calls, and only
//! /proc/N/syscall tells them apart.

use super::{has_own_proc, is_visible, with_access_to};
use futures::future::{BoxFuture, ready};
use holdfast_daemon::process::task;
use libc::c_long;
use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};
use std::{fs, io};

/// For a thread to fall asleep after its request, and for /proc to answer.
const TIMEOUT: Duration = Duration::from_secs(1);
/// A blocked caller that is still awake after so many yields gets the slow look.
const YIELDS_MAX: u32 = 16;
/// Nine numbers of 64 bits.
const LINE_BYTES_MAX: usize = 256;

thread_local! {
    /// The last blocked caller, and its /proc/N/syscall. To open that file costs more than to read it.
    static LAST_CALLER: Cell<Option<(u32, File)>> = const { Cell::new(None) };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SystemCall {
    /// The thread is in no system call.
    PageFault,
    Seek,
    Rename,
    /// fcntl(2) with F_OFD_SETLKW.
    OfdLockWait,
    /// pwritev2(2) with RWF_APPEND.
    AppendByFlag,
    /// pwritev2(2) with RWF_NOAPPEND.
    NoAppendByFlag,
    /// write(2) or pwrite(2) of so many bytes.
    Write {
        len: u64,
    },
    /// open(2) of an existing file with O_RDONLY.
    OpenToRead {
        path_address: u64,
    },
    Other,
}

/// The threads that send requests. The model of the kernel has its own.
pub trait Callers: Send + Sync {
    /// None: the thread or its call is hidden. Call it only for a thread that waits for this mount.
    fn system_call(&self, thread: u32) -> BoxFuture<'static, Option<SystemCall>>;

    /// The same, in microseconds. The thread must be unable to return before the reply: the read is not in a thread of
    /// its own, and an execve(2) would block it.
    fn blocked_system_call(&self, thread: u32) -> BoxFuture<'static, Option<SystemCall>> {
        self.system_call(thread)
    }
}

/// The real threads.
#[derive(Debug)]
pub struct Proc;

impl Callers for Proc {
    fn system_call(&self, thread: u32) -> BoxFuture<'static, Option<SystemCall>> {
        Box::pin(async move {
            is_visible(thread).then_some(())?;
            let call = task::spawn_blocking(move || SystemCall::read(thread, TIMEOUT));
            tokio::time::timeout(TIMEOUT, call).await.ok()?.ok()?
        })
    }

    fn blocked_system_call(&self, thread: u32) -> BoxFuture<'static, Option<SystemCall>> {
        for _ in 0..YIELDS_MAX {
            match read_line_again(thread) {
                // The request may have taken the caller's core before the caller fell asleep.
                Ok(line) if line.starts_with("running") => std::thread::yield_now(),
                line => {
                    let call = line.ok().and_then(|line| SystemCall::parse(&line, || is_32_bit(thread)));
                    return Box::pin(ready(call));
                }
            }
        }
        self.system_call(thread)
    }
}

/// The numbers of the system calls in one ABI.
struct Numbers {
    seek: &'static [c_long],
    rename: &'static [c_long],
    fcntl: &'static [c_long],
    write: &'static [c_long],
    pwritev2: c_long,
    open: Option<c_long>,
    openat: c_long,
}

const NATIVE: Numbers = Numbers {
    seek: &[libc::SYS_lseek],
    rename: &[
        libc::SYS_renameat2,
        #[cfg(target_arch = "x86_64")]
        libc::SYS_rename,
        #[cfg(target_arch = "x86_64")]
        libc::SYS_renameat,
        // renameat(2), which the crate libc does not name for each C library.
        #[cfg(target_arch = "aarch64")]
        38,
    ],
    fcntl: &[libc::SYS_fcntl],
    write: &[libc::SYS_write, libc::SYS_pwrite64],
    pwritev2: libc::SYS_pwritev2,
    #[cfg(target_arch = "x86_64")]
    open: Some(libc::SYS_open),
    #[cfg(not(target_arch = "x86_64"))]
    open: None,
    openat: libc::SYS_openat,
};
const I386: Numbers = Numbers {
    seek: &[19, 140],
    rename: &[38, 302, 353],
    fcntl: &[55, 221],
    write: &[4, 181],
    pwritev2: 379,
    open: Some(5),
    openat: 295,
};
const ARM: Numbers = Numbers { rename: &[38, 329, 382], pwritev2: 393, openat: 322, ..I386 };

impl SystemCall {
    /// Blocks until the thread sleeps, for at most `timeout`, and while its process is in execve(2).
    pub(super) fn read(thread: u32, timeout: Duration) -> Option<SystemCall> {
        has_own_proc().then_some(())?;
        let began = Instant::now();
        loop {
            let line = read_line(thread).ok()?;
            if !line.starts_with("running") || began.elapsed() > timeout {
                return SystemCall::parse(&line, || is_32_bit(thread));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// `line`: the number, six arguments, the stack pointer and the program counter.
    pub fn parse(line: &str, is_32_bit: impl FnOnce() -> bool) -> Option<SystemCall> {
        let mut words = line.split_ascii_whitespace();
        let number: c_long = words.next()?.parse().ok()?;
        if number == -1 {
            return Some(SystemCall::PageFault);
        }
        let values: Option<Vec<_>> = words.map(|word| u64::from_str_radix(word.strip_prefix("0x")?, 16).ok()).collect();
        let [arguments @ .., stack, _]: [u64; 8] = values?.try_into().ok()?;
        let numbers = match std::env::consts::ARCH {
            _ if u32::try_from(stack).is_err() || !is_32_bit() => &NATIVE,
            "x86_64" => &I386,
            "aarch64" => &ARM,
            _ => return None,
        };
        Some(numbers.decode(number, arguments))
    }
}

impl Numbers {
    fn decode(&self, number: c_long, arguments: [u64; 6]) -> SystemCall {
        const NOT_READING: i32 = libc::O_ACCMODE | libc::O_CREAT | libc::O_DIRECTORY | libc::O_PATH;
        let int = |index: usize| arguments[index] as i32;
        if self.seek.contains(&number) {
            SystemCall::Seek
        } else if self.rename.contains(&number) {
            SystemCall::Rename
        } else if self.fcntl.contains(&number) && int(1) == libc::F_OFD_SETLKW {
            SystemCall::OfdLockWait
        } else if self.write.contains(&number) {
            SystemCall::Write { len: arguments[2] }
        } else if number == self.pwritev2 && int(5) & libc::RWF_APPEND != 0 {
            SystemCall::AppendByFlag
        } else if number == self.pwritev2 && int(5) & libc::RWF_NOAPPEND != 0 {
            SystemCall::NoAppendByFlag
        } else if Some(number) == self.open && int(1) & NOT_READING == 0 {
            SystemCall::OpenToRead { path_address: arguments[0] }
        } else if number == self.openat && int(2) & NOT_READING == 0 {
            SystemCall::OpenToRead { path_address: arguments[1] }
        } else {
            SystemCall::Other
        }
    }
}

fn read_line(thread: u32) -> io::Result<String> {
    with_access_to(thread, || fs::read_to_string(format!("/proc/{thread}/syscall")))
}

/// As `read_line`, and keeps the file open for the next call.
fn read_line_again(thread: u32) -> io::Result<String> {
    let read = |file: File| {
        let mut line = [0; LINE_BYTES_MAX];
        let len = file.read_at(&mut line, 0)?;
        LAST_CALLER.set(Some((thread, file)));
        Ok(String::from_utf8_lossy(&line[..len]).into_owned())
    };
    // The file of an ended thread fails, also if another thread has its number now.
    if let Some((_, file)) = LAST_CALLER.take().filter(|(last, _)| *last == thread)
        && let Ok(line) = read(file)
    {
        return Ok(line);
    }
    if thread == 0 || !has_own_proc() {
        return Err(io::ErrorKind::NotFound.into());
    }
    with_access_to(thread, || read(File::open(format!("/proc/{thread}/syscall"))?))
}

/// The auxiliary vector begins with a small type and its value, in words of the program. With 32 bits, the first eight
/// bytes hold both.
fn is_32_bit(thread: u32) -> bool {
    let vector = with_access_to(thread, || fs::read(format!("/proc/{thread}/auxv"))).unwrap_or_default();
    vector.first_chunk().is_some_and(|first| u32::try_from(u64::from_ne_bytes(*first)).is_err())
}

/// Whether the kernel refuses to show the system calls of a process, as Yama and other security modules can.
pub fn are_protected(process: u32) -> bool {
    read_line(process).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(number: c_long, second: u64, is_32_bit: bool) -> Option<SystemCall> {
        SystemCall::parse(&format!("{number} 0x3 {second:#x} 0x0 0x0 0x0 0x0 0x7ffe 0x7f35\n"), || is_32_bit)
    }

    #[test]
    fn a_lock_by_description_is_told_from_one_by_process() {
        assert_eq!(parse(libc::SYS_fcntl, 38, false), Some(SystemCall::OfdLockWait));
        assert_eq!(parse(libc::SYS_fcntl, 7, false), Some(SystemCall::Other));
        assert_eq!(parse(libc::SYS_flock, 38, false), Some(SystemCall::Other));
    }

    #[test]
    fn a_number_means_the_call_of_the_program_s_own_abi() {
        assert_eq!(parse(19, 0, true), Some(SystemCall::Seek));
        assert_eq!(parse(19, 0, false), Some(SystemCall::Other));
        assert_eq!(parse(221, 38, true), Some(SystemCall::OfdLockWait));
        assert!(!is_32_bit(std::process::id()));
    }

    #[test]
    fn a_line_without_arguments_is_a_page_fault_or_tells_nothing() {
        assert_eq!(SystemCall::parse("-1 0x7ffe 0x7f35", || false), Some(SystemCall::PageFault));
        assert!(["running", "", "8 0x3"].iter().all(|line| SystemCall::parse(line, || false).is_none()));
    }
}
