//! Files below the paths that a command is given, and the errors of requests about them.

use crate::entry::{self, Entry};
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::control;
use nix::errno::Errno;
use nix::unistd::{Whence, lseek};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Programs remove files meanwhile, and a program that runs cannot be opened for writing.
pub fn is_passed_over(error: &io::Error) -> bool {
    use io::ErrorKind::{ExecutableFileBusy, NotFound, StaleNetworkFileHandle};
    matches!(error.kind(), NotFound | StaleNetworkFileHandle | ExecutableFileBusy)
}

/// Whether a request has failed because the file is on another filesystem, or on a mount that is too old. It would fail
/// for all files there.
pub fn is_unserved(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::ENOTTY) || control::is_too_old(error)
}

/// Repeats a request while the mount has no room for it.
pub fn patiently<T>(mut ask: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    const PAUSE: std::time::Duration = std::time::Duration::from_millis(100);
    loop {
        match ask() {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => std::thread::sleep(PAUSE),
            answer => return answer,
        }
    }
}

pub fn failed(path: &Path, error: &io::Error) -> ClientError {
    let why = match error.raw_os_error() {
        Some(libc::ENOTTY) => "not on a holdfast mount".to_owned(),
        _ => error.to_string(),
    };
    ClientError::Failed(format!("{}: {why}", path.printable()))
}

/// Opens a file or directory for an ioctl. Opening a pipe or a device could wait, or change something.
pub fn open_to_ask(path: &Path) -> io::Result<File> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() && !metadata.is_dir() {
        return Err(io::Error::other("name a regular file or a directory"));
    }
    let open = |flags| File::options().read(true).custom_flags(libc::O_NONBLOCK | flags).open(path);
    // Only the owner and root may keep the access time.
    open(libc::O_NOATIME).or_else(|_| open(0))
}

/// As `failed`, for a request that the mount passes on to the cluster.
pub fn unanswered(path: &Path, error: &io::Error) -> ClientError {
    let why = match error.raw_os_error() {
        Some(libc::EOPNOTSUPP) => "its mount shows a past moment, or the nodes are too old for this command",
        Some(libc::EACCES) => "permission denied: the mount of a token cannot ask that",
        Some(libc::EBUSY) => "too many are asking: try again",
        _ => return failed(path, error),
    };
    ClientError::Failed(format!("{}: {why}", path.printable()))
}

pub fn open_dir(dir: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_DIRECTORY).open(dir)
}

/// Opens the directory that has the last name of a path, and returns that name too.
///
/// # Errors
/// Those of open(2). "/", and a path that ends with "." or "..", have no last name.
pub fn open_above(path: &Path) -> io::Result<(File, &[u8])> {
    // `Path` drops a "." at the end.
    let last = path.as_os_str().as_bytes().rsplit(|byte| *byte == b'/').find(|name| !name.is_empty());
    let Some(name) = last.filter(|name| !matches!(*name, b"." | b"..")) else {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the path must end with a name, not with . or .."));
    };
    let above = path.parent().filter(|above| !above.as_os_str().is_empty()).unwrap_or(Path::new("."));
    Ok((open_dir(above)?, name))
}

/// The whole path of one below `top`. An empty one is the top itself, and gets no slash.
pub fn path_below(top: &Path, path: &Path) -> PathBuf {
    if path.as_os_str().is_empty() { top.to_owned() } else { top.join(path) }
}

/// Visits the regular files at a path, but not those on other filesystems.
///
/// # Errors
/// Failed, with the path: there is nothing, or a directory cannot be read. Or what `visit` returns.
pub fn each(path: &Path, visit: &mut Visit<'_>) -> Result<(), ClientError> {
    let device = fs::metadata(path).map_err(|error| failed(path, &error))?.dev();
    entry::walk(|| below(&Entry::top(path), device, visit))
}

type Visit<'a> = dyn FnMut(&Entry, &Metadata) -> Result<(), ClientError> + Send + 'a;

fn below(entry: &Entry, device: u64, visit: &mut Visit<'_>) -> Result<(), ClientError> {
    let with_path = |error| failed(&entry.path, &error);
    let metadata = match fs::symlink_metadata(&entry.short_path) {
        Err(error) if is_passed_over(&error) => return Ok(()),
        metadata => metadata.map_err(with_path)?,
    };
    if metadata.is_file() {
        return visit(entry, &metadata);
    }
    if !metadata.is_dir() || metadata.dev() != device {
        return Ok(());
    }
    for child in entry.children().map_err(with_path)? {
        below(&child.map_err(with_path)?, device, visit)?;
    }
    Ok(())
}

/// Where the first data at or after an offset is. None: only a hole follows.
pub fn next_data(file: &std::fs::File, offset: u64) -> io::Result<Option<u64>> {
    match lseek(file, offset as i64, Whence::SeekData) {
        Err(Errno::ENXIO) => Ok(None),
        found => Ok(Some(found? as u64)),
    }
}
