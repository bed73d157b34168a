//! Clones the directories that a tree lacks from its snapshot. That takes a log entry for hundreds of files, where a
//! copy takes four for each.
//!
//! Invariant: a clone gives nobody a file that a copy would not. One that fails is no failure, because the next plan
//! copies the files.

use super::job::Job;
use super::plan::{Action, Item, Plan, is_dir};
use super::tree::path_of;
use crate::files::open_dir;
use holdfast_common::schedule::DIRECTORY;
use std::collections::HashSet;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// A smaller tree is copied, which needs no further plan.
const ENTRIES_MIN: usize = 16;

/// Returns the paths of the clones.
pub fn bring_back(job: Job<'_>, plan: &Plan) -> HashSet<PathBuf> {
    let mut cloned = HashSet::new();
    let mut rest = if job.past.is_snapshot { &plan.items[..] } else { &[] };
    while let Some((top, later)) = rest.split_first() {
        let is_missing = top.action == Action::Write && is_dir(&top.past) && top.live.is_none();
        let count = later.iter().take_while(|item| is_missing && item.path.starts_with(&top.path)).count();
        let (below, others) = later.split_at(count);
        let is_readable = || !plan.failures.keys().any(|path| path.starts_with(&top.path));
        if count >= ENTRIES_MIN && is_readable() && clone(job, top, below).is_ok() {
            cloned.insert(top.path.clone());
        }
        rest = others;
    }
    cloned
}

fn clone(job: Job<'_>, top: &Item, below: &[Item]) -> io::Result<()> {
    let attr = job.attributes(top)?.attr;
    let of_entries = below.iter().filter_map(|item| item.past.as_ref()).map(|past| (past.uid, past.gid));
    let keeps_owners = of_entries.chain([(attr.uid, attr.gid)]).all(|(uid, gid)| job.user.may_give(uid, gid));
    // No plan has the hidden directories of snapshots.
    let mut dirs = below.iter().chain([top]).filter(|item| is_dir(&item.past));
    let has_hidden = dirs.any(|dir| job.past.in_snapshot(&dir.path).join(DIRECTORY).symlink_metadata().is_ok());
    if !keeps_owners || has_hidden {
        return Err(ErrorKind::Unsupported.into());
    }
    let source = open_dir(&job.past.in_snapshot(&top.path))?;
    let (above, name) = job.tree.place(&top.path)?;
    crate::clone::copy(&source, (&open_dir(&path_of(&above))?, name.as_bytes()), false, job.progress).map(drop)
}
