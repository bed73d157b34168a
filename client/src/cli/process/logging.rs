//! Logs of the client: to stderr, or to a file for a mount in the background. HOLDFAST_LOG sets the filter, such as
//! `debug` or `holdfast_meta=trace`.

use holdfast_common::error::ClientError;
use holdfast_daemon::journal;
use parking_lot::Mutex;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing_subscriber::EnvFilter;

const LOG_ENV: &str = "HOLDFAST_LOG";
const MOVED: [(&str, &str); 11] = [
    ("holdfast::meta", "holdfast_meta"),
    ("holdfast::data", "holdfast_data"),
    ("holdfast::vfs", "holdfast_vfs"),
    ("holdfast::fuse", "holdfast_fuse"),
    ("holdfast::fuse", "holdfast_fuse::adapter"),
    ("holdfast::cli::csi", "holdfast_csi"),
    ("holdfast::object", "holdfast_blocks"),
    ("holdfast::cache", "holdfast_blocks::cache"),
    ("holdfast::cli", "holdfast_admin"),
    ("holdfast::cli::mount", "holdfast_volume"),
    ("holdfast::cli::mount", "holdfast_mount"),
];

/// A log file that can be opened again by its name.
#[derive(Debug)]
pub struct LogFile {
    path: PathBuf,
    file: Mutex<File>,
}

impl LogFile {
    /// # Errors
    /// Failed, if the file cannot be written.
    pub fn open(path: &Path) -> Result<LogFile, ClientError> {
        Ok(LogFile { path: path.to_owned(), file: Mutex::new(open(path)?) })
    }

    /// Continues in a new file of the same name, after logrotate(8) has renamed the old one.
    ///
    /// # Errors
    /// Failed, if the new file cannot be written. Then the log continues in the old one.
    pub fn reopen(&self) -> Result<(), ClientError> {
        *self.file.lock() = open(&self.path)?;
        Ok(())
    }

    /// Sends stderr to the file too, for messages such as panics.
    ///
    /// # Errors
    /// Those of dup2(2).
    pub fn take_stderr(&self) -> io::Result<()> {
        Ok(nix::unistd::dup2_stderr(&*self.file.lock())?)
    }
}

impl Write for &LogFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.lock().flush()
    }
}

/// Opens a log file for appending.
///
/// # Errors
/// Failed, naming the file.
pub fn open(path: &Path) -> Result<File, ClientError> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(path)
        .map_err(|error| ClientError::Failed(format!("cannot write the log file {}: {error}", path.display())))
}

/// Starts logging. Only the first call of a process has an effect. The default level is `warn` for stderr, and `info`
/// for a file.
pub fn init(file: Option<Arc<LogFile>>) {
    let default_level = if file.is_some() { "info" } else { "warn" };
    let filter = std::env::var(LOG_ENV).ok().and_then(|text| EnvFilter::try_new(with_crates(&text)).ok());
    let filter = filter.unwrap_or_else(|| EnvFilter::new(default_level));
    // In a gateway, s3s would log each "no such key" as an error. `s3s::ops=debug` is more specific, and wins.
    let filter = "s3s=off".parse().into_iter().fold(filter, EnvFilter::add_directive);
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false);
    let started = match file {
        Some(file) => builder.with_writer(file).try_init(),
        None => builder.with_writer(journal::Stderr::new()).try_init(),
    };
    // Fails if logging has started already.
    drop(started);
}

/// Adds to each directive for a module of version 0.2 the same for the crates that have its code now.
fn with_crates(filter: &str) -> String {
    let mut directives: Vec<String> = filter.split(',').map(str::to_owned).collect();
    for (module, now) in MOVED {
        let rests = filter.split(',').filter_map(|directive| directive.trim().strip_prefix(module));
        directives.extend(rests.map(|rest| format!("{now}{rest}")));
    }
    directives.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_for_a_module_finds_its_crate() {
        assert_eq!(with_crates("holdfast::meta=debug,info"), "holdfast::meta=debug,info,holdfast_meta=debug");
        assert_eq!(with_crates("holdfast::vfs::ops=trace"), "holdfast::vfs::ops=trace,holdfast_vfs::ops=trace");
        assert_eq!(with_crates("debug"), "debug");
    }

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
