//! Logs of the client: to stderr, or to a file for a mount in the background. HOLDFAST_LOG sets the filter, such as
//! `debug` or `holdfast_meta=trace`. Only the thread of a file's queue writes to it.

use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::logging::journal;
use holdfast_daemon::logging::log_limit::LogLimit;
use holdfast_daemon::logging::log_queue::{LineKind, LogQueue};
use holdfast_daemon::text::printable::{AsPrintable, LogFields};
use parking_lot::Mutex;
use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tracing::Metadata;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

const LOG_ENV: &str = "HOLDFAST_LOG";
/// A running mount waits so long for a log file to open.
const OPEN_DEADLINE: Duration = Duration::from_secs(3);
/// Most threads that wait for a log file to open.
const OPENING_MAX: usize = 8;

/// A log file that can be opened again by its name.
#[derive(Debug)]
pub struct LogFile {
    path: PathBuf,
    /// The lock is not held during a write, which may block.
    file: Mutex<Arc<File>>,
}

impl LogFile {
    /// # Errors
    /// Failed, if the file cannot be written.
    pub fn open(path: &Path) -> Result<LogFile, ClientError> {
        Ok(LogFile::of(path, open(path)?))
    }

    pub fn of(path: &Path, file: File) -> LogFile {
        LogFile { path: path.to_owned(), file: Mutex::new(Arc::new(file)) }
    }

    fn file(&self) -> Arc<File> {
        self.file.lock().clone()
    }

    /// A queue whose thread writes to this file.
    pub fn queue(self: Arc<Self>) -> Arc<LogQueue> {
        let name = self.path.printable().to_string();
        LogQueue::new(&name, move |text| (&*self).write(text))
    }

    /// Continues in a new file of the same name, after logrotate(8) has renamed the old one.
    ///
    /// # Errors
    /// Failed, if the new file cannot be written. Then the log continues in the old one.
    pub fn reopen(&self) -> Result<(), ClientError> {
        let new = Arc::new(open_in_time(&self.path)?);
        let old = std::mem::replace(&mut *self.file.lock(), new);
        // Closing may block too, so it happens without the lock.
        drop(old);
        Ok(())
    }

    /// Sends stderr to the file too, for messages such as panics.
    ///
    /// # Errors
    /// Those of dup2(2).
    pub fn take_stderr(&self) -> io::Result<()> {
        Ok(nix::unistd::dup2_stderr(&*self.file())?)
    }
}

impl Write for &LogFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (&*self.file()).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        (&*self.file()).flush()
    }
}

/// Gives the lines of `tracing` to the queue of a log file.
#[derive(Clone)]
struct Queued {
    queue: Arc<LogQueue>,
    kind: LineKind,
}

impl MakeWriter<'_> for Queued {
    type Writer = Queued;

    fn make_writer(&self) -> Queued {
        self.clone()
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Queued {
        Queued { queue: self.queue.clone(), kind: journal::kind_of(event) }
    }
}

impl Write for Queued {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.queue.push(self.kind, line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Opens a log file for appending.
///
/// # Errors
/// Failed, naming the file.
pub fn open(path: &Path) -> Result<File, ClientError> {
    let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path);
    let file = file.context(format_args!("cannot write the log file {}", path.printable()))?;
    close_to_others(&file);
    Ok(file)
}

/// A log names files and programs of all users.
fn close_to_others(log: &File) {
    if let Some(open) = log.metadata().ok().filter(|found| found.is_file() && found.mode() & 0o007 != 0) {
        // It fails for the file of another user, who has chosen its mode.
        let _ = log.set_permissions(Permissions::from_mode(open.mode() & 0o700));
    }
}

/// `open` for a mount that is in use. It must not wait for a disk that hangs, or for a pipe without a reader.
pub fn open_in_time(path: &Path) -> Result<File, ClientError> {
    static OPENING: AtomicUsize = AtomicUsize::new(0);
    let failed = |why: String| ClientError::Failed(format!("cannot write the log file {}: {why}", path.printable()));
    let (sender, opened) = mpsc::channel();
    let own_path = path.to_owned();
    let work = move || {
        if OPENING.fetch_add(1, Ordering::Relaxed) < OPENING_MAX {
            // Fails if the caller has given up.
            let _ = sender.send(open(&own_path));
        }
        OPENING.fetch_sub(1, Ordering::Relaxed);
    };
    std::thread::Builder::new().name("log-open".into()).spawn(work).map_err(|error| failed(error.to_string()))?;
    opened.recv_timeout(OPEN_DEADLINE).map_err(|_| failed("opening it blocks".to_owned()))?
}

/// Starts logging. Only the first call of a process has an effect. The default level is `warn` for stderr, and `info`
/// for a file.
pub fn init(file: Option<Arc<LogFile>>) {
    let default_level = if file.is_some() { "info" } else { "warn" };
    let filter = std::env::var(LOG_ENV).ok().and_then(|text| EnvFilter::try_new(text).ok());
    let filter = filter.unwrap_or_else(|| EnvFilter::new(default_level));
    // In a gateway, s3s would log each "no such key" as an error. `s3s::ops=debug` is more specific, and wins.
    let filter = "s3s=off".parse().into_iter().fold(filter, EnvFilter::add_directive);
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).fmt_fields(LogFields);
    let limit = LogLimit::default();
    let started = match file {
        Some(file) => {
            builder.with_writer(Queued { queue: file.queue(), kind: LineKind::Message }).finish().with(limit).try_init()
        }
        None => builder.with_writer(journal::Stderr::new()).finish().with(limit).try_init(),
    };
    // Fails if logging has started already.
    drop(started);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_was_renamed_goes_on_under_its_name() {
        let dir = tempfile::tempdir().expect("temp dir");
        let (path, rotated) = (dir.path().join("log"), dir.path().join("log.1"));
        let log = LogFile::open(&path).expect("opens");
        (&log).write_all(b"before\n").expect("writes");
        std::fs::rename(&path, &rotated).expect("renames");
        log.reopen().expect("reopens");
        (&log).write_all(b"after\n").expect("writes");
        let text = |path: &Path| std::fs::read_to_string(path).expect("reads");
        assert_eq!((text(&rotated).as_str(), text(&path).as_str()), ("before\n", "after\n"));
    }
}
