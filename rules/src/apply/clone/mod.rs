//! Clones: a tree is copied in bounded steps, as it was at one moment, into a hidden directory. The last step gives it
//! its name. This file keeps the list of a volume's clones, and the tasks of each.
//!
#![doc = include_str!("clones.md")]

pub(super) mod copy;
pub(super) mod moment;
pub(super) mod notes;
pub(super) mod survey;
pub mod workshop;

use super::context::{Context, Ruling};
use crate::store::clone_record::{Job, Jobs, Note, Task};
use crate::store::codec::Record;
use crate::store::records::Stamp;
use crate::store::{KvRead, StoreError, keys, read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::{FsErrno, limits, pb};

/// A clone without a step for this long is given up: its command was killed.
const IDLE_MAX_SEC: u64 = 30;
/// The way from each inode of a clone up to the workshop must be short enough for `home::is_below`, which keeps
/// changes out of an unfinished clone. The inodes of a snapshot refuse changes by themselves.
const DEPTH_MAX: u32 = limits::MOVE_DEPTH_MAX as u32 - 2;

/// The caller's clone. ESTALE if it has ended, or is somebody else's.
pub(super) fn load(view: &dyn KvRead, cx: &Context<'_>, id: u64) -> Ruling<Job> {
    let is_meant = |job: &Job| (job.id, job.session, job.uid) == (id, cx.session, cx.creds.uid);
    Ok(read::clones(view, cx.volume)?.into_iter().find(is_meant).ok_or(FsErrno::Stale)?)
}

pub(super) fn save(txn: &mut Txn<'_>, cx: &Context<'_>, job: &Job) -> Result<(), StoreError> {
    let mut jobs = read::clones(txn, cx.volume)?;
    jobs.retain(|other| other.id != job.id);
    jobs.push(Job { stepped_sec: cx.now.sec, ..job.clone() });
    jobs.sort_by_key(|job| job.id);
    txn.put(&keys::clones(cx.volume), &Jobs(jobs));
    Ok(())
}

/// Ends clones. Their notes, and what they still have in the workshop, are swept later.
pub(super) fn end(txn: &mut Txn<'_>, volume: u32, ends: impl Fn(&Job) -> bool) -> Result<(), StoreError> {
    let (ended, left): (Vec<_>, Vec<_>) = read::clones(txn, volume)?.into_iter().partition(ends);
    match (ended.is_empty(), left.is_empty()) {
        (true, _) => {}
        (false, true) => txn.delete(&keys::clones(volume)),
        (false, false) => txn.put(&keys::clones(volume), &Jobs(left)),
    }
    Ok(())
}

pub(super) fn progress(job: &Job) -> pb::CloneReply {
    pb::CloneReply { id: job.id, count: job.count, is_whole: job.count > 0 && job.tasks.is_empty() }
}

/// The clones whose session has ended, or that have been idle for too long.
pub(super) fn abandoned(view: &dyn KvRead, volume: u32, now: Stamp) -> Result<Vec<u64>, StoreError> {
    let mut found = Vec::new();
    for job in read::clones(view, volume)? {
        if now.sec.abs_diff(job.stepped_sec) > IDLE_MAX_SEC || read::session(view, job.session)?.is_none() {
            found.push(job.id);
        }
    }
    Ok(found)
}

/// A clone may need the slices that were deleted after this log index. u64::MAX if none is under way.
pub(crate) fn needs_deleted_after(view: &dyn KvRead, volume: u32) -> Result<u64, StoreError> {
    Ok(read::clones(view, volume)?.iter().map(|job| job.since.saturating_sub(1)).min().unwrap_or(u64::MAX))
}

/// Adds a task behind all others. ELOOP if the tree is too deep.
fn push_task(txn: &mut Txn<'_>, cx: &Context<'_>, job: &mut Job, task: &Task) -> Ruling<()> {
    if task.depth > DEPTH_MAX && !(job.read_only && cx.supports(Feature::DeepSnapshots)) {
        return Err(FsErrno::Loop.into());
    }
    txn.put(&keys::clone_note(cx.volume, job, Note::Task(job.tasks.end)), task);
    job.tasks.end += 1;
    Ok(())
}

/// Takes the first task. None also if the work budget is used up.
fn pop_task(txn: &mut Txn<'_>, cx: &Context<'_>, job: &mut Job) -> Ruling<Option<Task>> {
    if cx.work.left() == 0 {
        return Ok(None);
    }
    let Some(number) = job.tasks.next() else { return Ok(None) };
    let key = keys::clone_note(cx.volume, job, Note::Task(number));
    let task = Task::decode(&txn.get(&key)?.ok_or(FsErrno::Io)?)?;
    txn.delete(&key);
    Ok(Some(task))
}

#[cfg(test)]
mod clone_test;
#[cfg(test)]
mod meanwhile_test;
#[cfg(test)]
mod notes_test;
