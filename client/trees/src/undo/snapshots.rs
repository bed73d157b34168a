//! Finds the snapshots in a tree that are newer than a state. No plan has them, and they stay where they are.

use holdfast_common::schedule::DIRECTORY;
use holdfast_fuse::control;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub struct NewerSnapshots {
    /// The second of the state.
    since: i64,
    /// By the inode of a directory, so that each is listed once.
    known: Mutex<HashMap<u64, bool>>,
}

impl NewerSnapshots {
    pub fn since(since: i64) -> NewerSnapshots {
        NewerSnapshots { since, known: Mutex::default() }
    }

    /// Whether a directory is such a snapshot, or has one below it that the user can reach.
    pub fn are_in(&self, dir: &Path) -> bool {
        self.search(dir).unwrap_or(false)
    }

    fn search(&self, path: &Path) -> io::Result<bool> {
        let dir = File::open(path)?;
        let info = control::call(&dir, pb::InfoRequest {})?;
        if info.read_only {
            return Ok(dir.metadata()?.ctime() > self.since);
        }
        let known = self.known.lock().get(&info.ino).copied();
        if let Some(known) = known {
            return Ok(known);
        }
        let listed = fs::read_dir(path)?.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        let hidden =
            Some(path.join(DIRECTORY)).filter(|hidden| fs::symlink_metadata(hidden).is_ok_and(|it| it.is_dir()));
        let subdirs: Vec<PathBuf> = listed.map(|entry| entry.path()).chain(hidden).collect();
        let has_one = subdirs.iter().any(|subdir| self.are_in(subdir));
        self.known.lock().insert(info.ino, has_one);
        Ok(has_one)
    }
}
