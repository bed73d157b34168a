//! A file mapped into memory, for reading and writing.

use std::fs::File;
use std::io::{self, Error, Read, Write};
use std::os::fd::AsRawFd;

/// Bytes that fit into a pipe without a reader (PIPE_BUF).
const PIPE_BYTES: usize = 4096;

/// A shared mapping of a whole file. The file must not be truncated while the mapping exists.
#[derive(Debug)]
pub struct Mapping {
    start: *mut u8,
    len: usize,
}

impl Mapping {
    /// Maps a file that is open for reading and writing. The file must not be empty.
    pub fn of(file: &File) -> Mapping {
        Mapping::try_of(file).expect("mmap")
    }

    /// `of` without the panic.
    ///
    /// # Errors
    /// Those of fstat(2) and mmap(2).
    pub fn try_of(file: &File) -> io::Result<Mapping> {
        let len = file.metadata()?.len() as usize;
        let access = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: a new mapping at an address of the kernel's choice.
        let start = unsafe { libc::mmap(std::ptr::null_mut(), len, access, libc::MAP_SHARED, file.as_raw_fd(), 0) };
        if start == libc::MAP_FAILED { Err(Error::last_os_error()) } else { Ok(Mapping { start: start.cast(), len }) }
    }

    /// Stores through the mapping, and syncs it. The store is done by the kernel, in a read(2) from a pipe: for a page
    /// that cannot be loaded it returns EFAULT, where a store by this process would end it with SIGBUS.
    ///
    /// # Errors
    /// Those of the page fault and of msync(2).
    pub fn store(&mut self, bytes: &[u8], at: usize) -> io::Result<()> {
        let (mut kernel, mut ours) = io::pipe()?;
        for (number, piece) in bytes.chunks(PIPE_BYTES).enumerate() {
            ours.write_all(piece)?;
            let from = at + number * PIPE_BYTES;
            kernel.read_exact(&mut self.bytes()[from..from + piece.len()])?;
        }
        self.try_sync()
    }

    /// # Errors
    /// Those of msync(2).
    pub fn try_sync(&self) -> io::Result<()> {
        // SAFETY: our own mapping.
        let synced = unsafe { libc::msync(self.start.cast(), self.len, libc::MS_SYNC) };
        if synced == 0 { Ok(()) } else { Err(Error::last_os_error()) }
    }

    pub fn bytes(&mut self) -> &mut [u8] {
        // SAFETY: mapped for as long as self lives, and nobody truncates the file meanwhile.
        unsafe { std::slice::from_raw_parts_mut(self.start, self.len) }
    }

    pub fn sync(&self) {
        self.try_sync().expect("msync");
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: our own mapping, used by nobody any more.
        unsafe { libc::munmap(self.start.cast(), self.len) };
    }
}
