//! Inquiry: the end of the socket that waits for the verdict of a mount.

use super::{KIND, SAVED, connect};
use std::io::{ErrorKind, Read};
use std::os::unix::net::UnixStream;
use std::time::Duration;

const LINE_BYTES_MAX: u64 = 4096;

#[derive(Debug)]
pub struct Inquiry {
    stream: UnixStream,
    /// Of the mount's keeper, which ends last. 0: it is in a pid namespace that this process cannot see.
    pub pid: u32,
}

impl Inquiry {
    /// None: the mount's process is gone, of an older version, in another network namespace, or not the owner's.
    pub fn connect(device: (u32, u32), owner: u32) -> Option<Inquiry> {
        connect(KIND, device, owner).map(|(stream, pid)| Inquiry { stream, pid })
    }

    /// Whether the mount begins to end within this time, or its process dies. After true, only `verdict` may follow.
    pub fn ends_within(&mut self, time: Duration) -> bool {
        let read = self.stream.set_read_timeout(Some(time)).and_then(|()| self.stream.read(&mut [0]));
        !read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    /// Waits until the mount's process has ended.
    ///
    /// # Errors
    /// What is not saved.
    pub fn verdict(self) -> Result<(), String> {
        let mut line = Vec::new();
        // The connection is reset if the process dies.
        let _ =
            self.stream.set_read_timeout(None).and_then(|()| self.stream.take(LINE_BYTES_MAX).read_to_end(&mut line));
        match String::from_utf8_lossy(&line).trim() {
            SAVED => Ok(()),
            "" => Err("its process was killed, perhaps before it had saved all data".to_owned()),
            problem => Err(problem.to_owned()),
        }
    }
}
