//! A process that serves a mount, or is about to, as its keeper sees it.

use super::channel::{Channel, Kind, Word};
use super::held::Held;
use crate::adapter::notify;
use crate::mount::process::is_alive;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_vfs::process::{Status, has_own_proc, program_file, threads_of};
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

/// The hidden flag of `holdfast mount` that names the descriptor of a server's channel.
pub const FLAG: &str = "keeper";
/// A killed process whose thread hangs sends no signal and closes no socket. So the keeper also looks.
pub(super) const LOOKS_EVERY: Duration = Duration::from_millis(100);
/// A killed thread may still be in a call to a disk. It is waited for so long.
const DISK_GRACE: Duration = Duration::from_secs(1);
/// For a killed process whose threads may still read requests.
const SILENCE_DEADLINE: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(1);

/// Whether a thread that was killed `since` ago can do no more harm. It never runs our code again, but a reader may
/// still take a request inside the kernel. Only the name of a thread tells an ordinary user what the thread does.
fn is_silent(thread: &Status, since: Duration) -> bool {
    let name = thread.field("Name").unwrap_or_default();
    let hangs = thread.state() == Some('D') && !name.starts_with(fuser::READER_NAME);
    // A thread gives up its memory when it ends.
    thread.field("VmSize").is_none() || (hangs && (name == notify::THREAD_NAME || since > DISK_GRACE))
}

// Keepers of earlier releases know the threads by these names.
const _: () = assert!(matches!((fuser::READER_NAME.as_bytes(), notify::THREAD_NAME.as_bytes()), (b"fuser", b"notify")));

/// How a server is started.
#[derive(Debug)]
pub(super) struct Program {
    pub path: PathBuf,
    /// The file that ran under this path, which an upgrade may have replaced. None: whatever is there now.
    pub file: Option<File>,
    /// Of `holdfast mount`.
    pub args: Vec<OsString>,
}

#[derive(Debug)]
pub(super) struct Server {
    child: Child,
    pub channel: Channel,
    /// It has said so.
    pub is_ending: bool,
    /// What it has last said that it waits for, as the end of a message.
    last_wait: String,
}

impl Server {
    pub fn start(program: &Program) -> Result<Server, ClientError> {
        let doing = format!("cannot start {}", program.path.printable());
        let (ours, theirs) = UnixStream::pair().context(&doing)?;
        let by_file = program.file.as_ref().map(|file| PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd())));
        let (mut command, fd) = (Command::new(by_file.as_ref().unwrap_or(&program.path)), theirs.as_raw_fd());
        command.arg0(&program.path).arg("mount").args(&program.args).arg(format!("--{FLAG}={fd}"));
        // SAFETY: between fork and exec, this makes one system call, on a descriptor that is open.
        unsafe {
            command
                .pre_exec(move || Ok(fcntl(BorrowedFd::borrow_raw(fd), FcntlArg::F_SETFD(FdFlag::empty())).map(drop)?))
        };
        let child = command.spawn().context(&doing)?;
        Ok(Server { child, channel: Channel(ours), is_ending: false, last_wait: String::new() })
    }

    pub fn program_file(&self) -> Option<File> {
        has_own_proc().then(|| program_file(self.child.id()).ok())?
    }

    pub fn signal(&mut self, signal: Signal) {
        // After it is reaped, its number may be that of another process.
        if !self.is_reaped() {
            let _ = kill(Pid::from_raw(self.child.id() as i32), signal);
        }
    }

    pub fn is_reaped(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Some of its threads may be left.
    pub fn has_ended(&mut self) -> bool {
        self.is_reaped() || (!is_alive(self.child.id()) && has_own_proc())
    }

    /// How it has ended. Waits so long for its last thread.
    pub fn end(&mut self, patience: Duration) -> String {
        let deadline = Instant::now() + patience;
        while !self.is_reaped() && Instant::now() < deadline {
            std::thread::sleep(POLL);
        }
        let status = self.child.try_wait().ok().flatten();
        format!("process {}, {}", self.child.id(), status.map_or("killed".to_owned(), |status| status.to_string()))
    }

    /// Kills it, and waits until none of its threads can read a request or touch the notes. A thread that waits for
    /// the mount itself ends only when the next server answers.
    pub fn silence(&mut self) -> Result<(), ClientError> {
        self.signal(Signal::SIGKILL);
        let began = Instant::now();
        while !self.is_reaped() {
            let mut threads = threads_of(self.child.id()).filter_map(|thread| Status::read(thread).ok());
            if has_own_proc() && threads.all(|thread| is_silent(&thread, began.elapsed())) {
                break;
            }
            if began.elapsed() > SILENCE_DEADLINE {
                return Err(ClientError::Failed(format!("process {} does not end", self.child.id())));
            }
            std::thread::sleep(POLL);
        }
        Ok(())
    }

    /// Says a word, and waits for one of this kind.
    pub fn ask(
        &mut self,
        word: Word,
        held: &Held,
        wanted: Kind,
        deadline: Instant,
    ) -> Result<(Word, Held), ClientError> {
        // If it is gone, its last word says why.
        let _: io::Result<()> = self.channel.give(word, held);
        loop {
            if let Some(answer) = self.answer(wanted)? {
                return Ok(answer);
            }
            if Instant::now() > deadline {
                let (pid, last) = (self.child.id(), &self.last_wait);
                return Err(ClientError::Failed(format!("process {pid} does not answer in time{last}")));
            }
        }
    }

    /// Waits a moment for a word of this kind.
    pub fn answer(&mut self, wanted: Kind) -> Result<Option<(Word, Held)>, ClientError> {
        match self.channel.hear_within(LOOKS_EVERY) {
            Ok(Some((word, held))) if word.kind() == wanted => return Ok(Some((word, held))),
            Ok(Some((word, _))) if word.kind() == Kind::Failed => return Err(word.error()),
            Ok(Some((word, _))) if word.kind() == Kind::Ending => {
                self.is_ending = true;
                return Err(ClientError::Failed("the mount ends".into()));
            }
            Ok(Some((word, _))) if word.kind() == Kind::Waiting => self.last_wait = format!(": {}", word.text),
            Ok(_) if !self.has_ended() => {}
            Ok(_) | Err(_) => return Err(ClientError::Failed(format!("it has ended ({})", self.end(LOOKS_EVERY)))),
        }
        Ok(None)
    }

    pub fn tell(&mut self, kind: Kind, wanted: Kind, deadline: Instant) -> Result<(Word, Held), ClientError> {
        self.ask(Word::new(kind), &Held::default(), wanted, deadline)
    }
}
