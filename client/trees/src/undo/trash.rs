//! Takes the inodes of the past out of the trash, into the directories from which they were removed.
//!
//! Invariant: a file that has changed before its removal stays in the trash, which may have the only copy of that
//! version. Whatever does not come back is no failure, because the next plan copies it.

use super::job::Job;
use super::plan::{Action, Item, is_dir};
use super::renames::aside_name;
use super::tree::path_of;
use crate::untrash::batches::{search, take_back};
use bytes::Bytes;
use holdfast_fuse::control;
use holdfast_proto::pb::{self, Digest, FileKind, Removal};
use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

/// Returns the inodes that have come back.
pub fn bring_back(job: Job<'_>, items: &[Item]) -> io::Result<HashSet<u64>> {
    let missing = missing(items);
    if missing.is_empty() {
        return Ok(HashSet::new());
    }
    let top = Path::new("");
    let (above, top_name) = job.tree.place(top)?;
    let (dir, name) = match items.first().filter(|item| item.is_top()).ok_or(ErrorKind::NotFound)? {
        item if is_dir(&item.live) => (job.tree.read(top)?, &b""[..]),
        item if item.live.is_none() => (File::open(path_of(&above))?, top_name.as_bytes()),
        // A second name for the top would lie outside of the tree.
        _ => return Ok(HashSet::new()),
    };
    let dir = Arc::new(dir);
    let mut removals = search(&dir, name)?.removals;
    removals.retain(|removal| missing.contains_key(&removal.ino));
    let files = removals.iter().filter(|removal| removal.kind() == FileKind::Regular);
    let files: Vec<&Digest> = files.map(|removal| missing[&removal.ino][0]).collect();
    let unchanged = job.past.unchanged(&files)?;
    removals.retain(|removal| removal.kind() != FileKind::Regular || unchanged.contains(&removal.ino));
    // The record of a file that had other names may have an earlier version.
    for removal in removals.iter().filter(|removal| removal.id == removal.ino) {
        job.present.note_version(removal.ino, Some(removal.data_version));
    }
    let entries = choose(&removals, &missing, items);
    let mut returned = HashSet::new();
    let mut occupied = Vec::new();
    take_back(&dir, &entries, &mut |entry, outcome| match outcome {
        Ok(()) => drop(returned.insert(entry.ino)),
        Err(error) if error.kind() == ErrorKind::AlreadyExists && name.is_empty() => occupied.push(beside(entry)),
        Err(_) => {}
    })?;
    take_back(&dir, &occupied, &mut |entry, outcome| returned.extend(outcome.ok().map(|()| entry.ino)))?;
    job.progress.advance(returned.len() as u64);
    Ok(returned)
}

/// Takes back one file that this user has removed from a directory.
pub(super) fn take_back_file(dir: &File, name: &OsStr, ino: u64) -> io::Result<()> {
    let dir = File::open(path_of(dir))?;
    let parent = control::call(&dir, pb::InfoRequest {})?.ino;
    let key = Some(pb::RemovalKey { dir: parent, id: ino });
    let new_name = Bytes::copy_from_slice(name.as_bytes());
    let mut outcome = Ok(());
    let entry = pb::Returning { key, ino, new_parent: parent, new_name, restores_mtime: false };
    take_back(&dir, &[entry], &mut |_, of_entry| outcome = of_entry)?;
    outcome
}

/// By inode: the names of the past whose inode is not in the tree.
fn missing(items: &[Item]) -> HashMap<u64, Vec<&Digest>> {
    let in_tree: HashSet<u64> = items.iter().filter_map(|item| Some(item.live.as_ref()?.ino)).collect();
    let mut missing: HashMap<u64, Vec<&Digest>> = HashMap::new();
    let is_good_copy = |item: &&Item| match (&item.past, &item.live, item.action) {
        (Some(past), Some(live), Action::Keep | Action::Adjust) => past.ino != live.ino && !is_dir(&item.past),
        _ => false,
    };
    let above_copies: HashSet<&Path> =
        items.iter().filter(is_good_copy).flat_map(|item| item.path.ancestors()).collect();
    // Entries come back only into their own directory. So it replaces one of its name, unless that has good copies.
    let is_needed = |item: &&Item| match item.action {
        Action::Write | Action::Link(_) => true,
        _ => is_dir(&item.past) && !item.is_top() && !above_copies.contains(&*item.path),
    };
    for item in items.iter().filter(is_needed) {
        if let Some(past) = item.past.as_ref().filter(|past| !in_tree.contains(&past.ino)) {
            missing.entry(past.ino).or_default().push(past);
        }
    }
    missing
}

/// One removal for each inode. Its further names are linked to it later. Directories come before their entries.
fn choose(removals: &[Removal], missing: &HashMap<u64, Vec<&Digest>>, items: &[Item]) -> Vec<pb::Returning> {
    let top = items.first().and_then(|top| top.past.as_ref()).map(|top| top.ino);
    let is_top_gone = items.first().is_some_and(|top| top.live.is_none());
    let mut returning_dirs = HashSet::new();
    let mut chosen = HashSet::new();
    let mut entries = Vec::new();
    for removal in removals {
        // The removals of a top that is gone begin with those of other inodes that have had its name.
        let is_in_tree = !is_top_gone || Some(removal.ino) == top || returning_dirs.contains(&removal.dir);
        // The trash has only a note of a name whose file had others. Another name may have been removed later.
        let is_wanted = removal.id == removal.ino || missing[&removal.ino].iter().any(|past| past.name == removal.name);
        if !is_in_tree || !is_wanted || !chosen.insert(removal.ino) {
            continue;
        }
        returning_dirs.insert(removal.ino);
        entries.push(pb::Returning {
            key: Some(pb::RemovalKey { dir: removal.dir, id: removal.id }),
            ino: removal.ino,
            new_parent: removal.dir,
            new_name: removal.name.clone(),
            restores_mtime: false,
        });
    }
    entries
}

/// The same entry under a name that is free.
fn beside(entry: &pb::Returning) -> pb::Returning {
    let name = aside_name(OsStr::from_bytes(&entry.new_name), entry.ino);
    pb::Returning { new_name: Bytes::copy_from_slice(name.as_bytes()), ..entry.clone() }
}
