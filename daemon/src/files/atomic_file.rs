//! Replaces a file as a whole: readers see the old contents or the new ones. A failure leaves no file behind. A crash
//! may leave `NAME.XXXXXX.part`.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use tempfile::NamedTempFile;

/// A new file in the directory of `path`, to be renamed with `persist`. It has `mode`, less the umask, from the start.
///
/// # Errors
/// It cannot be created. The caller names `path`.
pub fn beside(path: &Path, mode: u32) -> io::Result<NamedTempFile> {
    let dir = path.parent().unwrap_or(path);
    let mut prefix = path.file_name().unwrap_or_default().to_owned();
    prefix.push(".");
    // `tempfile_in` would put the temporary name into each error.
    let create = |part: &Path| File::options().write(true).create_new(true).mode(mode).open(part);
    tempfile::Builder::new().prefix(&prefix).suffix(".part").make_in(dir, create)
}

/// Writes and syncs the text, and then gives it the name. The directory is not synced.
///
/// # Errors
/// The file cannot be written. The caller names it.
pub fn write(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    persist(beside(path, mode)?, text, path)
}

/// As `write`, for a file of `beside` that the caller has given another owner or mode.
///
/// # Errors
/// As `write`.
pub fn persist(mut part: NamedTempFile, text: &str, path: &Path) -> io::Result<()> {
    part.as_file_mut().write_all(text.as_bytes())?;
    part.as_file().sync_all()?;
    part.persist(path)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn a_file_is_replaced_with_its_mode_and_a_failure_leaves_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let (path, obstacle) = (dir.path().join("file"), dir.path().join("directory"));
        fs::write(&path, "the old text").expect("writes");
        fs::create_dir(&obstacle).expect("creates");

        write(&path, "new", 0o600).expect("replaces");
        write(&obstacle, "new", 0o600).expect_err("a directory is not replaced");

        assert_eq!(fs::read_to_string(&path).expect("reads"), "new");
        assert_eq!(path.metadata().expect("exists").mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).expect("lists").count(), 2);
    }
}
