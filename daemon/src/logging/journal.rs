//! Standard error for people and for systemd's journal. In the journal each line begins with its priority (`<3>`,
//! sd-daemon(3)), so that `journalctl -p err` shows errors. A service writes through queues (`never_block`). Other
//! commands write directly, and so lose no line.

use crate::logging::log_queue::{self, LineKind, LogQueue};
use crate::text::printable::inert;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::panic::PanicHookInfo;
use std::sync::{Arc, OnceLock};
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// systemd puts the device and inode of a service's standard error here.
const STREAM_ENV: &str = "JOURNAL_STREAM";

/// The standard streams of a service.
struct Queues {
    stdout: Arc<LogQueue>,
    stderr: Arc<LogQueue>,
}

static QUEUES: OnceLock<Queues> = OnceLock::new();

/// From now on, log lines, panics and the `print_` functions do not wait for a reader of this process's output. For
/// programs that run until they are stopped. It starts no thread yet.
pub fn never_block() {
    QUEUES.get_or_init(|| {
        std::panic::set_hook(Box::new(print_panic));
        Queues {
            stdout: LogQueue::new("stdout", |text| write_to(libc::STDOUT_FILENO, text)),
            stderr: LogQueue::new("stderr", |text| write_to(libc::STDERR_FILENO, text)),
        }
    });
}

/// Whether `never_block` was called.
pub(crate) fn is_service() -> bool {
    QUEUES.get().is_some()
}

/// Without the lock of `io::stderr`, which a blocked write would keep.
fn write_to(fd: RawFd, text: &[u8]) -> io::Result<usize> {
    // SAFETY: the pointer and the length are those of a live slice.
    let written = unsafe { libc::write(fd, text.as_ptr().cast(), text.len()) };
    usize::try_from(written).map_err(|_| io::Error::last_os_error())
}

/// In place of the standard hook, which would wait for stderr. A release build aborts after it.
fn print_panic(info: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let mut text = format!("thread '{}' {info}", thread.name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text += &format!("\nstack backtrace:\n{backtrace}");
    }
    print_error(text.trim_end());
    log_queue::flush();
}

/// How the queue of a log treats the line of an event.
pub fn kind_of(event: &Metadata<'_>) -> LineKind {
    match *event.level() {
        _ if event.target().ends_with("::audit") => LineKind::Audit,
        Level::ERROR => LineKind::Error,
        Level::WARN | Level::INFO => LineKind::Message,
        _ => LineKind::Bulk,
    }
}

/// Numbers of syslog(3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    Error = 3,
    Warning = 4,
    Info = 6,
    Debug = 7,
}

impl From<&Level> for Priority {
    fn from(level: &Level) -> Priority {
        match *level {
            Level::ERROR => Priority::Error,
            Level::WARN => Priority::Warning,
            Level::INFO => Priority::Info,
            _ => Priority::Debug,
        }
    }
}

fn is_journal() -> bool {
    let Some(stream) = std::env::var_os(STREAM_ENV) else { return false };
    let stderr = io::stderr().as_fd().try_clone_to_owned().and_then(|fd| File::from(fd).metadata());
    // A program may have redirected its standard error and kept the variable.
    stderr.is_ok_and(|stderr| stream.to_str() == Some(&format!("{}:{}", stderr.dev(), stderr.ino())))
}

/// Standard error, in the format that its reader needs.
#[derive(Clone, Copy, Debug)]
pub struct Stderr {
    is_journal: bool,
}

impl Stderr {
    #[allow(clippy::new_without_default)]
    pub fn new() -> Stderr {
        Stderr { is_journal: is_journal() }
    }

    fn at(&self, priority: Priority, kind: LineKind) -> Lines {
        Lines { priority: self.is_journal.then_some(priority), kind }
    }
}

/// Prints the error that ends a program, as `eprintln!` does, but without the secrets that the program was given.
pub fn print_error(text: &str) {
    let text = crate::credentials::secret::hide_given(text);
    // Fails if nobody reads standard error any more.
    let _ = writeln!(Stderr::new().at(Priority::Error, LineKind::Error), "{}", inert(&text));
}

/// Prints a line to stderr, without a priority. A closed pipe is no error.
pub fn print_remark(text: &str) {
    let _ = writeln!(Lines { priority: None, kind: LineKind::Message }, "{}", inert(text));
}

/// Prints a line to stdout. A closed pipe is no error.
pub fn print_line(text: &str) {
    let text = inert(text);
    match QUEUES.get() {
        Some(queues) => queues.stdout.push(LineKind::Message, format!("{text}\n").into_bytes()),
        None => _ = writeln!(io::stdout().lock(), "{text}"),
    }
}

impl<'a> MakeWriter<'a> for Stderr {
    type Writer = Lines;

    fn make_writer(&'a self) -> Lines {
        self.at(Priority::Info, LineKind::Message)
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Lines {
        self.at(event.level().into(), kind_of(event))
    }
}

/// Writes whole lines with one priority. `None`: for people, without a priority.
pub struct Lines {
    priority: Option<Priority>,
    kind: LineKind,
}

impl Write for Lines {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let lines = self.priority.map_or_else(|| text.to_vec(), |priority| marked(priority, text));
        match QUEUES.get() {
            Some(queues) => queues.stderr.push(self.kind, lines),
            None => io::stderr().write_all(&lines)?,
        }
        Ok(text.len())
    }

    /// `writeln!` alone would write a line in several pieces.
    fn write_fmt(&mut self, text: std::fmt::Arguments<'_>) -> io::Result<()> {
        self.write_all(text.to_string().as_bytes())
    }

    /// Standard error has no buffer, and nobody may wait for a queue.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn marked(priority: Priority, text: &[u8]) -> Vec<u8> {
    let mark = format!("<{}>", priority as u8);
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    lines.flat_map(|line| [mark.as_bytes(), line].concat()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_of_a_text_has_its_priority() {
        assert_eq!(marked(Priority::Error, b"one\ntwo\n"), b"<3>one\n<3>two\n");
        assert_eq!(marked(Priority::from(&Level::INFO), b"three"), b"<6>three");
    }
}
