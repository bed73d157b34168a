//! The present that a run has shown to its user, and that the way back has.
//!
//! Invariant: no file is changed or removed that has changed since.

use super::plan::Item;
use super::tree::{Tree, in_parallel};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;

/// Seconds since 1970, and nanoseconds.
type Time = (i64, i64);

/// What a write or a change of permissions changes. A rename does not, so the ctime is no part of it.
#[derive(PartialEq, Eq)]
struct Fingerprint {
    mtime: Time,
    size: u64,
    mode: u32,
    owner: (u32, u32),
}

impl Fingerprint {
    fn of(inode: &Metadata) -> Fingerprint {
        Fingerprint {
            mtime: (inode.mtime(), inode.mtime_nsec()),
            size: inode.size(),
            mode: inode.mode(),
            owner: (inode.uid(), inode.gid()),
        }
    }
}

fn ctime_of(inode: &Metadata) -> Time {
    (inode.ctime(), inode.ctime_nsec())
}

/// The status of each item's inode in the present.
pub fn statuses(tree: &Tree, items: &[Item]) -> Vec<Option<Metadata>> {
    in_parallel(items, &|item| item.live.as_ref().and_then(|_| tree.pin(&item.path).ok()?.metadata().ok()))
}

pub struct Present {
    fingerprints: Mutex<HashMap<u64, Fingerprint>>,
    last_change: Time,
}

impl Present {
    pub fn of<'a>(inodes: impl Iterator<Item = &'a Metadata> + Clone) -> Present {
        let last_change = inodes.clone().map(ctime_of).max().unwrap_or_default();
        let fingerprints = inodes.map(|inode| (inode.ino(), Fingerprint::of(inode))).collect();
        Present { fingerprints: Mutex::new(fingerprints), last_change }
    }

    /// The second in which one of its inodes has last changed.
    pub fn last_change(&self) -> i64 {
        self.last_change.0
    }

    /// Takes note of an inode that this run has made or changed.
    pub fn note(&self, inode: &Metadata) {
        self.fingerprints.lock().insert(inode.ino(), Fingerprint::of(inode));
    }

    /// # Errors
    /// Another program has made or changed the file since.
    pub fn check(&self, inode: &Metadata) -> io::Result<()> {
        let is_unchanged = match self.fingerprints.lock().get(&inode.ino()) {
            Some(fingerprint) => *fingerprint == Fingerprint::of(inode),
            None => ctime_of(inode) <= self.last_change,
        };
        if is_unchanged || inode.is_dir() {
            return Ok(());
        }
        Err(io::Error::other("it has changed while undo was running, and stays as it is"))
    }
}
