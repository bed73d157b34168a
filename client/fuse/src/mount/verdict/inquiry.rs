//! Inquiry: the end of the socket that waits for the verdict of a mount.

use super::{ENDING, FORCE, KIND, SAVED, WAITING, address, connect_to, ending_address};
use holdfast_vfs::Device;
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

const LINE_BYTES_MAX: usize = 4096;

#[derive(Debug)]
pub struct Inquiry {
    stream: UnixStream,
    /// Of the mount's keeper, which ends last. 0: it is in a pid namespace that this process cannot see.
    pub pid: u32,
    /// Received, and not taken yet.
    heard: Vec<u8>,
    has_ended: bool,
    is_closed: bool,
}

impl Inquiry {
    /// None: the mount's process is gone, in another network namespace, or not the owner's.
    pub fn connect(device: Device, owner: u32) -> Option<Inquiry> {
        connect_to(&address(KIND, device).ok()?, owner).map(Inquiry::of)
    }

    /// The same for a mount that was unmounted from `dir`, and still saves its data. `pid` is that of its server.
    pub(crate) fn connect_to_ending(dir: &Path) -> Option<Inquiry> {
        connect_to(&ending_address(dir).ok()?, dir.metadata().ok()?.uid()).map(Inquiry::of)
    }

    fn of((stream, pid): (UnixStream, u32)) -> Inquiry {
        Inquiry { stream, pid, heard: Vec::new(), has_ended: false, is_closed: false }
    }

    fn listen(&mut self, time: Duration) {
        let mut bytes = [0; LINE_BYTES_MAX];
        let read = self.stream.set_read_timeout(Some(time)).and_then(|()| self.stream.read(&mut bytes));
        match read {
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => return,
            // The connection is reset if the process dies.
            Ok(0) | Err(_) => self.is_closed = true,
            Ok(len) if self.heard.len() < LINE_BYTES_MAX => self.heard.extend(&bytes[..len]),
            Ok(_) => {}
        }
        self.has_ended = true;
    }

    /// Whether the mount begins to end within this time, or its process dies.
    pub fn ends_within(&mut self, time: Duration) -> bool {
        if !self.has_ended {
            self.listen(time);
        }
        self.has_ended
    }

    /// Whether the mount's process has ended.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// What the mount waits for, if it reports a change of that within this time.
    pub fn next_wait(&mut self, time: Duration) -> Option<String> {
        self.listen(time);
        let end = self.heard.iter().rposition(|byte| *byte == ENDING)?;
        let lines: Vec<u8> = self.heard.drain(..=end).collect();
        String::from_utf8_lossy(&lines).lines().rev().find_map(|line| line.strip_prefix(WAITING)).map(str::to_owned)
    }

    /// Makes the mount stop waiting. Call it only after `next_wait` has returned something: version 0.8 hangs up.
    pub fn force(&mut self) {
        // The process may have ended.
        let _ = self.stream.write_all(&[FORCE]);
    }

    /// Waits until the mount's process has ended.
    ///
    /// # Errors
    /// What is not saved.
    pub fn verdict(mut self) -> Result<(), String> {
        while !self.is_closed {
            self.next_wait(Duration::from_secs(60));
        }
        match String::from_utf8_lossy(&self.heard).trim() {
            SAVED => Ok(()),
            "" => Err("its process was killed, perhaps before it had saved all data".to_owned()),
            problem => Err(problem.to_owned()),
        }
    }
}
