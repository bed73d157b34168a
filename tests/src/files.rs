//! Small helpers for files: lists what a node or an object store keeps, and reads, creates and copies files.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The last `line_count` lines of a file.
pub fn tail(path: &Path, line_count: usize) -> String {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<_> = text.lines().collect();
    lines[lines.len().saturating_sub(line_count)..].join("\n")
}

/// All files below `dir`. Empty if `dir` does not exist.
pub fn files_below(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    let paths = entries.flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// Number of data objects in a volume's directory. The volume's marker file does not count.
pub fn object_count(dir: &Path) -> usize {
    let is_object = |path: &&PathBuf| path.components().any(|part| part.as_os_str() == "chunks");
    files_below(dir).iter().filter(is_object).count()
}

/// As `fs::write`, with the result of the close, for tests that count objects. A program that another test starts would
/// close its copy of the descriptor, and so end an object in the middle of the write.
pub fn write_alone(path: PathBuf, bytes: Vec<u8>) {
    crate::process::with_own_fds(move || {
        let mut file = File::create(path).expect("makes");
        io::Write::write_all(&mut file, &bytes).expect("writes");
        nix::unistd::close(file).expect("closes");
    });
}

/// Copies a directory with everything in it.
pub fn copy_dir(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status().expect("cp");
    assert!(copied.success(), "copy {} to {}", from.display(), to.display());
}

/// Creates a file, open for reading and writing.
pub fn new_file(path: &Path) -> File {
    let created = File::options().create_new(true).read(true).write(true).open(path);
    created.unwrap_or_else(|error| panic!("create {}: {error}", path.display()))
}

/// Calls copy_file_range(2) once, at the positions of both files. Returns the number of bytes copied.
pub fn copy_range(from: &File, to: &File, len: usize) -> usize {
    let (from, to, null) = (from.as_raw_fd(), to.as_raw_fd(), std::ptr::null_mut());
    // SAFETY: two open files, and no pointers to offsets.
    let copied = unsafe { libc::copy_file_range(from, null, to, null, len, 0) };
    usize::try_from(copied).unwrap_or_else(|_| panic!("copy_file_range: {}", io::Error::last_os_error()))
}

/// Writes a file that only its owner can read.
pub fn write_key(path: impl AsRef<std::path::Path>, text: impl AsRef<[u8]>) {
    std::fs::write(&path, text).expect("writes a key");
    std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o600)).expect("closes a key");
}

/// Writes `start` at the beginning of a file, and then so many scattered bytes that the cluster's history of the file
/// can no longer tell which were written. Unsaved data of another client between them is then lost.
pub fn write_scattered(path: PathBuf, start: &'static [u8]) {
    crate::process::with_own_fds(move || {
        let file = File::options().write(true).open(path).expect("opens");
        file.write_all_at(start, 0).expect("writes");
        let offsets = (start.len() as u64 + 1..).step_by(2).take(1500);
        for offset in offsets {
            file.write_all_at(b".", offset).expect("writes");
        }
        file.sync_all().expect("syncs");
    });
}
