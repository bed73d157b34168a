//! A named pipe in front of a log file, whose reader can stop, as journald or a container runtime may. Nodes and mounts
//! write to it if it exists when they start.

use nix::sys::stat::Mode;
use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

/// Fills a blocked pipe. The reader leaves it out of the file.
const FILLER: u8 = 0;
const READ_PAUSE: Duration = Duration::from_millis(10);

/// Copies from the pipe to the log file until it is dropped.
#[derive(Debug)]
pub struct LogPipe(Arc<Mutex<Reader>>);

#[derive(Debug)]
struct Reader {
    /// Open for reading and writing, and non-blocking.
    pipe: File,
    log: File,
    is_blocked: bool,
}

/// Where a process writes to reach this log file: its pipe if there is one, or else the file.
pub fn entrance(log: &Path) -> PathBuf {
    Some(pipe_of(log)).filter(|pipe| pipe.exists()).unwrap_or_else(|| log.to_owned())
}

fn pipe_of(log: &Path) -> PathBuf {
    log.with_extension("pipe")
}

impl LogPipe {
    pub fn before(log: &Path) -> LogPipe {
        let path = pipe_of(log);
        nix::unistd::mkfifo(&path, Mode::S_IRWXU).expect("makes a pipe");
        let pipe = OpenOptions::new().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(path).expect("opens");
        let log = OpenOptions::new().create(true).append(true).open(log).expect("a log file");
        let reader = Arc::new(Mutex::new(Reader { pipe, log, is_blocked: false }));
        let weak = Arc::downgrade(&reader);
        std::thread::spawn(move || copy(&weak));
        LogPipe(reader)
    }

    fn reader(&self) -> MutexGuard<'_, Reader> {
        self.0.lock().expect("the reader has not panicked")
    }

    /// Stops reading, and fills the pipe, so that the next write to it blocks.
    pub fn block(&self) {
        let mut reader = self.reader();
        reader.is_blocked = true;
        for len in [4096, 1] {
            while reader.pipe.write(&vec![FILLER; len]).is_ok() {}
        }
    }

    pub fn unblock(&self) {
        self.reader().is_blocked = false;
    }
}

fn copy(reader: &Weak<Mutex<Reader>>) {
    let mut buffer = vec![0; 1 << 16];
    while let Some(reader) = reader.upgrade() {
        let mut reader = reader.lock().expect("nobody panics with this lock");
        let len = if reader.is_blocked { 0 } else { reader.pipe.read(&mut buffer).unwrap_or(0) };
        let text: Vec<u8> = buffer[..len].iter().copied().filter(|byte| *byte != FILLER).collect();
        reader.log.write_all(&text).expect("writes the log");
        drop(reader);
        if len < buffer.len() / 2 {
            std::thread::sleep(READ_PAUSE);
        }
    }
}

/// The names of the threads of a process that wait for room in a pipe.
pub fn blocked_threads(pid: u32) -> Vec<String> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let name_if_blocked = |thread: std::fs::DirEntry| {
        let read = |file: &str| std::fs::read_to_string(thread.path().join(file)).ok();
        let is_blocked = read("wchan")?.contains("pipe_w");
        is_blocked.then_some(read("comm")?.trim_end().to_owned())
    };
    threads.filter_map(name_if_blocked).collect()
}
