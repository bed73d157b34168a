//! Finds the snapshots in a tree that are newer than a state. No plan has them, and they stay where they are.

use holdfast_common::schedule::DIRECTORY;
use holdfast_fuse::control;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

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

    /// Whether a directory is such a snapshot, has one below it, or cannot be searched.
    pub fn may_be_in(&self, dir: &Path) -> bool {
        self.search(dir).unwrap_or_else(|error| error.kind() != io::ErrorKind::NotFound)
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
        let mut subdirs = vec![path.join(DIRECTORY)];
        subdirs.retain(|hidden| fs::symlink_metadata(hidden).is_ok_and(|hidden| hidden.is_dir()));
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            subdirs.extend(entry.file_type()?.is_dir().then(|| entry.path()));
        }
        let has_one = subdirs.iter().any(|subdir| self.may_be_in(subdir));
        self.known.lock().insert(info.ino, has_one);
        Ok(has_one)
    }
}
