//! Eviction: which files of a disk cache go when it is full. What was read again after it was cached stays longest, so
//! one backup run that reads everything once does not throw out what is used daily.

use crate::object::keys::BlockName;
use std::fs::{self, DirEntry};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Files that were never read again may have this share, percent.
const NEW_PERCENT: u64 = 10;
/// A file that is being written is finished before that, seconds.
const UNFINISHED_MAX_S: i64 = 3600;
const BLOCK_BYTES: u64 = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cached {
    pub name: BlockName,
    /// On the disk.
    pub bytes: u64,
    /// Seconds since 1970.
    pub written: i64,
    /// The same for the last read. 0: there was none.
    pub used: i64,
}

/// Pure: what to remove, so that `bytes` are free.
pub fn choose(files: Vec<Cached>, bytes: u64) -> Vec<Cached> {
    let total: u64 = files.iter().map(|file| file.bytes).sum();
    let (mut new, mut used): (Vec<_>, Vec<_>) = files.into_iter().partition(|file| file.used == 0);
    // The oldest is last.
    new.sort_unstable_by_key(|file| std::cmp::Reverse(file.written));
    used.sort_unstable_by_key(|file| std::cmp::Reverse(file.used));
    let (mut new_bytes, mut freed, mut gone) = (new.iter().map(|file| file.bytes).sum::<u64>(), 0, Vec::new());
    while freed < bytes {
        let is_new = new_bytes > total / 100 * NEW_PERCENT || used.is_empty();
        let Some(file) = (if is_new { new.pop() } else { used.pop() }) else { break };
        new_bytes -= if is_new { file.bytes } else { 0 };
        freed += file.bytes;
        gone.push(file);
    }
    gone
}

/// All files of a cache. Removes those that somebody began to write and did not finish.
pub fn list(dir: &Path, now: i64) -> io::Result<Vec<Cached>> {
    let mut found = Vec::new();
    for shelf in fs::read_dir(dir)? {
        let shelf = shelf?;
        if shelf.file_type()?.is_dir() {
            for entry in fs::read_dir(shelf.path())? {
                // Others may remove files meanwhile.
                found.extend(entry.ok().and_then(|entry| cached(&entry, now)));
            }
        }
    }
    Ok(found)
}

fn cached(entry: &DirEntry, now: i64) -> Option<Cached> {
    let about = entry.metadata().ok()?;
    let name = entry.file_name().to_str().and_then(BlockName::of_last_part);
    if name.is_none() && about.mtime() < now - UNFINISHED_MAX_S {
        // The next turn tries again.
        let _ = fs::remove_file(entry.path());
    }
    Some(Cached { name: name?, bytes: about.blocks() * BLOCK_BYTES, written: about.mtime(), used: about.atime() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(number: u64, used: i64) -> Cached {
        Cached { name: BlockName { slice_id: number, index: 0, len: 1 }, bytes: 100, written: number as i64, used }
    }

    fn numbers(gone: &[Cached]) -> Vec<u64> {
        gone.iter().map(|file| file.name.slice_id).collect()
    }

    #[test]
    fn what_is_read_again_survives_one_pass_over_everything() {
        let daily = (0..50).map(|number| file(number, 1_000 + number as i64));
        let backup = (50..100).map(|number| file(number, 0));
        let gone = choose(daily.chain(backup).collect(), 4_000);
        assert_eq!(numbers(&gone), (50..90).collect::<Vec<_>>(), "the oldest of the backup");
    }

    #[test]
    fn the_least_recently_read_goes_if_little_is_new() {
        let files = (0..100).map(|number| file(number, if number < 5 { 0 } else { 200 - number as i64 })).collect();
        assert_eq!(numbers(&choose(files, 300)), [99, 98, 97]);
        assert_eq!(choose(vec![file(1, 0)], 1_000).len(), 1);
        assert!(choose(vec![file(1, 0)], 0).is_empty());
    }
}
