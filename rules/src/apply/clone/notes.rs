//! Takes and sweeps the notes of clones.
//!
//! Invariant: if a key of a clone's source has changed since the clone's moment, a note has its earlier value.

use crate::apply::context::Context;
use crate::store::clone_record::{Earlier, Job, Note};
use crate::store::keys::{self, Key, kind};
use crate::store::{KvRead, StoreError, read, txn::Txn};
use bytes::Bytes;
use holdfast_proto::features::Feature;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// The kinds that a clone reads. Each of their keys begins with an inode.
const KINDS: [u8; 5] = [kind::INODE, kind::DENTRY, kind::SLICE, kind::SYMLINK, kind::XATTR];
/// One sweep deletes so many notes.
const SWEPT_MAX: usize = 1024;

/// For each clone, the inodes of its hidden tree that one log entry has written.
pub type Copies = BTreeMap<u64, Vec<u64>>;

/// Notes the earlier values for all clones of a volume. Call it after the last operation of a log entry.
pub fn take(txn: &mut Txn<'_>, volume: u32, copies: &Copies) -> Result<(), StoreError> {
    let base = txn.base();
    let jobs = read::clones(txn, volume)?;
    let Some(ino_end) = jobs.iter().map(|job| job.ino_end).max() else { return Ok(()) };
    let mut changed = changed_keys(txn, volume, ino_end)?;
    let mut of_snapshots = BTreeSet::new();
    if Feature::FewerCloneNotes.is_at(read::level(base)?) {
        // No source contains a hidden tree. A clone that this entry has finished is no longer among the jobs.
        for ino in jobs.iter().filter_map(|job| copies.get(&job.id)).flatten() {
            changed.remove(ino);
        }
        for job in &jobs {
            if is_read_only(base, volume, job.source)? {
                of_snapshots.insert(job.id);
            }
        }
    }
    for (ino, keys) in changed {
        let is_in_snapshot = !of_snapshots.is_empty() && is_read_only(base, volume, ino)?;
        let may_contain = |job: &&Job| ino < job.ino_end && (is_in_snapshot || !of_snapshots.contains(&job.id));
        for job in jobs.iter().filter(may_contain) {
            for key in &keys {
                let note = keys::clone_note(volume, job, Note::Earlier(key));
                if base.get(&note)?.is_none() {
                    txn.put(&note, &Earlier(base.get(key)?));
                }
            }
        }
    }
    Ok(())
}

/// The keys that a log entry has written for each inode below `ino_end`.
fn changed_keys(txn: &Txn<'_>, volume: u32, ino_end: u64) -> Result<BTreeMap<u64, Vec<Bytes>>, StoreError> {
    let mut changed = BTreeMap::<u64, Vec<Bytes>>::new();
    for kind in KINDS {
        let first = keys::numbered(volume, kind, 0);
        for key in txn.changed(&first, &keys::numbered(volume, kind, ino_end)) {
            let ino = keys::parse_number(key.get(..first.len()).unwrap_or(&key))?;
            changed.entry(ino).or_default().push(key);
        }
    }
    Ok(changed)
}

fn is_read_only(view: &dyn KvRead, volume: u32, ino: u64) -> Result<bool, StoreError> {
    Ok(read::inode(view, volume, ino)?.is_some_and(|inode| inode.read_only))
}

/// Deletes some notes of clones that have ended.
pub fn sweep(txn: &mut Txn<'_>, cx: &Context<'_>) -> Result<(), StoreError> {
    // A search from the first key would step over the tombstones of all earlier sweeps. The cursor is a note of no
    // clone, and sorts first. So `need_sweeping` finds it at once.
    let cursor = keys::clone_note(cx.volume, &Job::default(), Note::Earlier(&[]));
    let from = read::record::<Earlier>(txn, &cursor)?.and_then(|cursor| cursor.0);
    if from.is_some() {
        txn.delete(&cursor);
    }
    let swept = unused(txn, cx.volume, &from.unwrap_or_default(), SWEPT_MAX)?;
    swept.iter().for_each(|key| txn.delete(key));
    if swept.len() == SWEPT_MAX && cx.supports(Feature::FewerCloneNotes) {
        txn.put(&cursor, &Earlier(swept.last().map(Key::to_bytes)));
    }
    Ok(())
}

pub(crate) fn need_sweeping(view: &dyn KvRead, volume: u32) -> Result<bool, StoreError> {
    Ok(!unused(view, volume, &[], 1)?.is_empty())
}

/// At most `max` notes that belong to no clone under way, from the key `from` on.
fn unused(view: &dyn KvRead, volume: u32, from: &[u8], max: usize) -> Result<Vec<Key>, StoreError> {
    let all = keys::all_clone_notes(volume);
    let mut after_used = all.clone();
    let mut found = Vec::new();
    for used in read::clones(view, volume)?.iter().map(|job| keys::clone_notes(volume, job)).chain([all.end()]) {
        let start = from.max(&after_used[..]);
        if found.len() < max && start < &used[..] {
            view.scan(start, &used, &mut |key, _| {
                found.push(Key::from_stored(key));
                if found.len() < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
        }
        after_used = used.end();
    }
    Ok(found)
}
