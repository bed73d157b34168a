//! Files below the paths that a command is given.

use crate::error::ClientError;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Programs remove files meanwhile, and a program that runs cannot be opened for writing.
pub fn is_passed_over(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ExecutableFileBusy)
}

pub fn failed(path: &Path, error: &io::Error) -> ClientError {
    let why = match error.raw_os_error() {
        Some(libc::ENOTTY) => "not on a holdfast mount".to_owned(),
        _ => error.to_string(),
    };
    ClientError::Failed(format!("{}: {why}", path.display()))
}

/// Opens the directory that has the last name of a path, and returns that name too.
///
/// # Errors
/// Those of open(2). A path that ends with ".." has no last name.
pub fn open_above(path: &Path) -> io::Result<(File, &[u8])> {
    let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
    let above = path.parent().filter(|above| !above.as_os_str().is_empty()).unwrap_or(Path::new("."));
    Ok((File::open(above)?, name.as_bytes()))
}

/// Visits the regular files at a path, but not those on other filesystems.
///
/// # Errors
/// Failed, with the path: there is nothing, or a directory cannot be read. Or what `visit` returns.
pub fn each(
    path: &Path,
    visit: &mut impl FnMut(&Path, &Metadata) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    let device = fs::metadata(path).map_err(|error| failed(path, &error))?.dev();
    below(path, device, visit)
}

fn below(
    path: &Path,
    device: u64,
    visit: &mut impl FnMut(&Path, &Metadata) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    let metadata = match fs::symlink_metadata(path) {
        Ok(metadata) => metadata,
        Err(error) if is_passed_over(&error) => return Ok(()),
        Err(error) => return Err(failed(path, &error)),
    };
    if metadata.is_file() {
        return visit(path, &metadata);
    }
    if !metadata.is_dir() || metadata.dev() != device {
        return Ok(());
    }
    for entry in fs::read_dir(path).map_err(|error| failed(path, &error))? {
        below(&entry.map_err(|error| failed(path, &error))?.path(), device, visit)?;
    }
    Ok(())
}
