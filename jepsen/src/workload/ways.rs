//! Each way in which a program can read and write a file.

use io_uring::{IoUring, opcode, squeue, types::Fd};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

/// Bytes with one value.
pub(crate) const CELL: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    Plain,
    /// O_DIRECT
    Direct,
    Ring,
    /// Asynchronous in the kernel as well.
    DirectRing,
    /// sendfile(2) or splice(2), through a pipe.
    Pipe,
    /// Cannot extend a file.
    Mapped,
}

pub(crate) const ALL: &[Way] =
    &[Way::Plain, Way::Plain, Way::Plain, Way::Direct, Way::Ring, Way::DirectRing, Way::Pipe, Way::Mapped];

fn count(result: isize) -> io::Result<usize> {
    usize::try_from(result).map_err(|_| io::Error::last_os_error())
}

fn set_flag(file: &File, flag: i32, is_set: bool) -> io::Result<()> {
    // SAFETY: plain calls on our own descriptor.
    let result = unsafe {
        let others = libc::fcntl(file.as_raw_fd(), libc::F_GETFL) & !flag;
        libc::fcntl(file.as_raw_fd(), libc::F_SETFL, if is_set { others | flag } else { others })
    };
    count(result as isize).map(drop)
}

/// None: this machine does not allow io_uring.
fn by_ring(entry: &squeue::Entry) -> Option<io::Result<usize>> {
    let mut ring = IoUring::new(1).ok()?;
    // SAFETY: the caller's buffer outlives this call, which waits for the completion.
    unsafe { ring.submission().push(entry) }.ok()?;
    loop {
        // A signal ends only the wait.
        let _ = ring.submit_and_wait(1);
        if let Some(result) = ring.completion().next().map(|done| done.result()) {
            return Some(usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result)));
        }
    }
}

/// Runs `work` on a mapping of the start of a file. It gets a process of its own, because a mapping that waits for
/// a stopped mount holds up all threads. The descriptors are shared, so its end closes nothing.
fn mapped(file: &File, len: usize, protection: i32, work: impl FnOnce(*mut u8) -> bool) -> io::Result<()> {
    // SAFETY: the child makes only system calls.
    let child = unsafe {
        let child = libc::syscall(libc::SYS_clone, libc::CLONE_FILES | libc::SIGCHLD, 0, 0, 0, 0);
        if child == 0 {
            let start = libc::mmap(std::ptr::null_mut(), len, protection, libc::MAP_SHARED, file.as_raw_fd(), 0);
            libc::_exit(i32::from(start == libc::MAP_FAILED || !work(start.cast())));
        }
        count(child as isize)?
    };
    match waitpid(Pid::from_raw(child as i32), None)? {
        WaitStatus::Exited(_, 0) => Ok(()),
        _ => Err(io::Error::from_raw_os_error(libc::EIO)),
    }
}

/// One read. A mapping is read cell by cell up to the first SIGBUS, which the kernel's own access reports as EFAULT.
pub fn read(file: &File, way: Way, at: usize, len: usize) -> io::Result<Vec<u8>> {
    set_flag(file, libc::O_DIRECT, matches!(way, Way::Direct | Way::DirectRing))?;
    let (fd, mut bytes) = (file.as_raw_fd(), vec![0; len]);
    let ring = opcode::Read::new(Fd(fd), bytes.as_mut_ptr(), len as u32).offset(at as u64).build();
    let got = match way {
        Way::Ring | Way::DirectRing if let Some(read) = by_ring(&ring) => read?,
        Way::Pipe | Way::Mapped => {
            let (mut from, mut into) = io::pipe()?;
            let pipe = into.as_raw_fd();
            if way == Way::Pipe {
                // SAFETY: our own descriptors.
                count(unsafe { libc::sendfile(pipe, fd, &mut (at as i64), len) })?;
            } else {
                // SAFETY: inside the mapping.
                let copy = |start: *mut u8, at| unsafe { libc::write(pipe, start.add(at).cast(), CELL) > 0 };
                mapped(file, at + len, libc::PROT_READ, |start| {
                    (at..at + len).step_by(CELL).all(|at| copy(start, at));
                    true
                })?;
            }
            // One more byte, so that the read never waits.
            into.write_all(&[0])?;
            bytes.push(0);
            from.read(&mut bytes)? - 1
        }
        _ => file.read_at(&mut bytes, at as u64)?,
    };
    bytes.truncate(got);
    Ok(bytes)
}

pub fn write(file: &File, way: Way, at: usize, bytes: &[u8]) -> io::Result<()> {
    set_flag(file, libc::O_DIRECT, matches!(way, Way::Direct | Way::DirectRing))?;
    let (fd, len) = (file.as_raw_fd(), bytes.len());
    let ring = opcode::Write::new(Fd(fd), bytes.as_ptr(), len as u32).offset(at as u64).build();
    let written = match way {
        Way::Ring | Way::DirectRing if let Some(written) = by_ring(&ring) => written?,
        Way::Pipe | Way::Mapped => {
            let (from, mut into) = io::pipe()?;
            into.write_all(bytes)?;
            let pipe = from.as_raw_fd();
            if way == Way::Mapped {
                // SAFETY: inside the mapping.
                return mapped(file, at + len, libc::PROT_READ | libc::PROT_WRITE, |start| unsafe {
                    libc::read(pipe, start.add(at).cast(), len) == len as isize
                        && libc::msync(start.cast(), at + len, libc::MS_SYNC) == 0
                });
            }
            // SAFETY: our own descriptors.
            count(unsafe { libc::splice(pipe, std::ptr::null_mut(), fd, &mut (at as i64), len, 0) })?
        }
        _ => file.write_at(bytes, at as u64)?,
    };
    file.write_all_at(&bytes[written..], (at + written) as u64)
}

/// By O_APPEND, or by RWF_APPEND, of which the mount hears nothing.
pub fn append(file: &File, by_flag: bool, bytes: &[u8]) -> io::Result<()> {
    set_flag(file, libc::O_APPEND, by_flag)?;
    let part = libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
    // SAFETY: the kernel only reads the bytes.
    count(unsafe { libc::pwritev2(file.as_raw_fd(), &part, 1, 0, libc::RWF_APPEND) })?;
    set_flag(file, libc::O_APPEND, false)
}

/// Waits for a lock of the open file. `len` 0: to the end.
pub fn lock(file: &File, kind: i32, at: usize, len: usize) -> io::Result<()> {
    let lock = libc::flock { l_type: kind as i16, l_whence: 0, l_start: at as i64, l_len: len as i64, l_pid: 0 };
    // SAFETY: our own descriptor.
    count(unsafe { libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLKW, &lock) } as isize).map(drop)
}
