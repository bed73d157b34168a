//! The present that a run has shown to its user, and that the way back has.
//!
//! Invariant: no file is changed, renamed or removed that another program has changed since. Its ctime tells that,
//! because no program can set it. So each step that moves the ctime of a file goes through `Present::change`.
//!
//! A write may come between that check and the step. So data is replaced only if the cluster finds the data version
//! that the run knows, and a file that is discarded is watched for a moment afterwards (discards.rs).

use super::plan::Item;
use super::tree::{Changed, Pinned, Tree, in_parallel};
use holdfast_proto::pb::FileKind;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

/// Seconds since 1970, and nanoseconds.
type Time = (i64, i64);

/// No file has this ctime.
const NEVER: Time = (i64::MIN, 0);

/// The ctime that a file should have. It is locked while the run changes the file. None: no plan has shown the file.
type Expected = Arc<Mutex<Option<Time>>>;

fn ctime_of(inode: &Metadata) -> Time {
    (inode.ctime(), inode.ctime_nsec())
}

/// The status of each item's inode in the present.
pub fn statuses(tree: &Tree, items: &[Item]) -> Vec<Option<Metadata>> {
    in_parallel(items, &|item| item.live.as_ref().and_then(|_| tree.pin(&item.path).ok()?.metadata().ok()))
}

pub struct Present {
    by_inode: Mutex<HashMap<u64, Expected>>,
    /// By inode: the data version that the first plan has seen, or that this run has made.
    versions: Mutex<HashMap<u64, u64>>,
    last_change: Time,
}

impl Present {
    pub fn of<'a>(inodes: impl Iterator<Item = &'a Metadata> + Clone) -> Present {
        let last_change = inodes.clone().map(ctime_of).max().unwrap_or_default();
        let present = Present { by_inode: Mutex::default(), versions: Mutex::default(), last_change };
        inodes.for_each(|inode| present.note(inode));
        present
    }

    /// The second in which one of its inodes has last changed.
    pub fn last_change(&self) -> i64 {
        self.last_change.0
    }

    fn expected(&self, ino: u64) -> Expected {
        self.by_inode.lock().entry(ino).or_default().clone()
    }

    /// Takes note of an inode that this run has put into the tree.
    pub fn note(&self, inode: &Metadata) {
        *self.expected(inode.ino()).lock() = Some(ctime_of(inode));
    }

    /// None: the next plan tells it.
    pub fn note_version(&self, ino: u64, version: Option<u64>) {
        let mut versions = self.versions.lock();
        versions.remove(&ino);
        versions.extend(version.map(|version| (ino, version)));
    }

    /// Takes note of the data versions in a plan. A file that had another one before is not changed any more.
    pub fn review(&self, items: &[Item]) {
        let files = items.iter().filter_map(|item| item.live.as_ref()).filter(|live| live.kind() == FileKind::Regular);
        for file in files {
            if *self.versions.lock().entry(file.ino).or_insert(file.data_version) != file.data_version {
                *self.expected(file.ino).lock() = Some(NEVER);
            }
        }
    }

    /// Runs a step that changes these inodes, or their names. Directories are not checked, because their entries are.
    ///
    /// # Errors
    /// Also `Changed`. A step that fails with it leaves the file to the other program for the rest of the run.
    pub fn change<T>(&self, inodes: &[&Pinned], step: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        // All threads lock in the order of the inode numbers.
        let mut files = BTreeMap::new();
        for inode in inodes {
            let about = inode.metadata()?;
            if !about.is_dir() {
                files.insert(about.ino(), (inode, self.expected(about.ino())));
            }
        }
        let mut locked = Vec::new();
        for (file, expected) in files.values() {
            let expected = expected.lock();
            let ctime = ctime_of(&file.metadata()?);
            if expected.map_or(ctime > self.last_change, |expected| ctime != expected) {
                return Err(io::Error::other(Changed));
            }
            locked.push((file, expected));
        }
        let done = step();
        if done.as_ref().is_err_and(|error| error.get_ref().is_some_and(|cause| cause.is::<Changed>())) {
            return done;
        }
        for (file, mut expected) in locked {
            *expected = file.metadata().ok().as_ref().map(ctime_of);
        }
        done
    }
}
