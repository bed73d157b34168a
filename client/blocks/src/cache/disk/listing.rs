//! Listing: the files of the caches in one cache directory. Only names that a cache makes are listed, and no link is
//! followed. So eviction never sees a stage, or a file of another program.

use super::eviction::Cached;
use crate::keys::BlockName;
use nix::unistd::{AccessFlags, access};
use std::fs::{self, DirEntry};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Directories of a volume, so that none becomes very large.
const SHELVES: u64 = 256;
/// Lengths of the names of these directories, and of a volume's.
const SHELF_DIGITS: usize = 2;
const VOLUME_DIGITS: usize = 32;
/// A file that is being written is finished before that, seconds.
const UNFINISHED_MAX_S: i64 = 3600;
const BLOCK_BYTES: u64 = 512;

/// The cache of one volume.
#[derive(Debug, Default)]
pub struct Listing {
    pub files: Vec<Cached>,
    /// What the files that are being written will take.
    pub unfinished_bytes: u64,
}

/// The file of a block, in the directory of its volume.
pub fn path(dir: &Path, name: BlockName) -> PathBuf {
    let directory = (name.slice_id + u64::from(name.index)) % SHELVES;
    dir.join(format!("{directory:02x}")).join(name.last_part())
}

/// Lists the directory of a volume. Removes the files that somebody began to write and did not finish.
pub fn list(dir: &Path, now: i64) -> io::Result<Listing> {
    let mut found = Listing::default();
    for directory in numbered(dir, SHELF_DIGITS)? {
        // Others may remove files and directories meanwhile.
        match fs::read_dir(directory) {
            Ok(entries) => entries.flatten().for_each(|entry| found.add(&entry, now)),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

/// The directories of other volumes beside this one, if they are on the same disk and this user may change them.
pub fn neighbours(dir: &Path) -> Vec<PathBuf> {
    let device = |dir: &Path| fs::metadata(dir).map(|about| about.dev()).ok();
    let mut all = dir.parent().and_then(|above| numbered(above, VOLUME_DIGITS).ok()).unwrap_or_default();
    all.retain(|other| other != dir && device(other) == device(dir) && access(other, AccessFlags::W_OK).is_ok());
    all
}

/// Removes the directory of a volume, as far as it is empty.
pub fn remove_empty(dir: &Path) {
    for empty in numbered(dir, SHELF_DIGITS).unwrap_or_default().into_iter().chain([dir.to_owned()]) {
        // It fails where a mount has added a file meanwhile.
        let _ = fs::remove_dir(empty);
    }
}

/// The directories in a directory whose names are so many hexadecimal digits.
fn numbered(dir: &Path, digits: usize) -> io::Result<Vec<PathBuf>> {
    let is_number = |name: &[u8]| name.len() == digits && name.iter().all(u8::is_ascii_hexdigit);
    let is_wanted = |entry: &DirEntry| {
        is_number(entry.file_name().as_encoded_bytes()) && entry.file_type().is_ok_and(|kind| kind.is_dir())
    };
    Ok(fs::read_dir(dir)?.flatten().filter(is_wanted).map(|entry| entry.path()).collect())
}

impl Listing {
    fn add(&mut self, entry: &DirEntry, now: i64) {
        let file_name = entry.file_name();
        let mut parts = file_name.to_str().unwrap_or_default().split('.');
        let (Some(name), Ok(about)) = (parts.next().and_then(BlockName::of_last_part), entry.metadata()) else {
            return;
        };
        if parts.next().is_none() {
            let bytes = about.blocks() * BLOCK_BYTES;
            self.files.push(Cached { name, bytes, written: about.mtime(), used: about.atime() });
        } else if about.mtime() >= now - UNFINISHED_MAX_S {
            self.unfinished_bytes += u64::from(name.len);
        } else {
            // The next turn tries again.
            let _ = fs::remove_file(entry.path());
        }
    }
}
