//! The survey: before a clone takes its moment, other sessions return the directories that they own in the source. So
//! the clone has everything that a mount with `--writeback` had answered when the clone began.

use super::moment::{self, Moment};
use super::{pop_task, push_task};
use crate::apply::context::{Context, Ruling, Stop};
use crate::apply::writeback::owner;
use crate::store::clone_record::{Job, Task};
use crate::store::codec::Record;
use crate::store::records::Dentry;
use crate::store::{keys, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::pb::{FailureCode, FileKind};

/// Work of reading one page of names.
const PAGE_WORK: usize = 4;

/// Begins a survey if another session may own directories in the volume.
pub fn begin(txn: &mut Txn<'_>, cx: &Context<'_>, job: &mut Job) -> Ruling<()> {
    job.surveys = owner::in_volume(txn.base(), cx.volume)?.iter().any(|session| *session != cx.session);
    if job.surveys {
        let top = Task { source: job.source, ..Task::default() };
        push_task(txn, cx, job, &top)?;
    }
    Ok(())
}

/// Looks at some more directories. Fails with "owned" until their owners have returned them.
pub fn step(txn: &mut Txn<'_>, cx: &mut Context<'_>, job: &mut Job) -> Ruling<()> {
    let (moment, mut dirs) = (Moment::of(txn, cx.volume, job)?, Vec::new());
    while let Some(task) = pop_task(txn, cx, job)? {
        // Nobody owns a directory of a snapshot.
        if cx.supports(Feature::SnapshotsSkipSnapshots) && task.depth > 0 && moment.inode(task.source)?.read_only {
            cx.work.spend(1);
            continue;
        }
        if task.from.is_empty() {
            dirs.push(if task.depth == 0 { owner::home(&moment.source()?) } else { task.source });
        }
        let page = moment.page(&keys::dentries(cx.volume, task.source), &task.from)?;
        cx.work.spend(PAGE_WORK);
        for (_, value) in page.pairs {
            if let Dentry { ino, kind: FileKind::Directory } = Dentry::decode(&value)? {
                push_task(txn, cx, job, &Task { source: ino, depth: task.depth + 1, ..Task::default() })?;
                cx.work.spend(1);
            }
        }
        if let Some(from) = page.next {
            push_task(txn, cx, job, &Task { from, ..task })?;
        }
    }
    // A return in this log entry does not count, because a moment is the state before an entry.
    cx.effects.owned = owner::of_others(txn.base(), cx.volume, cx.session, &dirs)?;
    if !cx.effects.owned.is_empty() {
        return Err(Stop::Failed(FailureCode::Owned));
    }
    if job.tasks.is_empty() {
        job.surveys = false;
        moment::take(txn, cx, job)?;
    }
    Ok(())
}
