//! How far a backup has all changes of its volume. Invariant: a time counts as saved only if a job has followed the log
//! beyond it. So "nothing has changed" is never mistaken for "nothing was saved".
//!
//! Up to its last object with changes, a backup has every second. An idle volume causes no objects, so two other
//! records vouch for the time after the last one:
//! - While the job runs, its heartbeats tell the cluster how far it has followed the log.
//! - When the job ends, it writes that time into the backup, as a mark. If it is killed, the next job does so.

use crate::store::{Backup, Backups, COMPLETE, Sequence, Stored};
use crate::time;
use holdfast_common::error::ClientError;
use holdfast_proto::date::rfc3339;
use holdfast_proto::pb;

impl Stored {
    /// The last second whose state the backup is known to have.
    pub fn complete_until(&self) -> i64 {
        let marked = self.changes.mark().map(|mark| mark.time);
        marked.into_iter().chain(self.changes.confirmed_until).fold(self.backup.until(), i64::max)
    }
}

/// Extends the newest backup of a cluster over the idle time that the job's heartbeats have reported. Returns the
/// backup if it has grown. `all` has one volume's backups in its primary bucket. It must have been listed after
/// `custody` was read.
pub fn confirm<'a>(all: &'a mut [Stored], custody: &pb::Custody, cluster: &str) -> Option<&'a Stored> {
    let own = all.iter_mut().filter(|stored| stored.history.cluster == cluster && stored.missing_part.is_none());
    let newest = own.max_by_key(|stored| stored.backup.until())?;
    let has_last_change = custody.newest_state != 0 && newest.backup.until() >= custody.newest_state;
    // More changes may have come in the second that the job has reached.
    let until = custody.followed - 1;
    if !has_last_change || newest.changes.gap.is_some() || until <= newest.complete_until() {
        return None;
    }
    newest.changes.confirmed_until = Some(until);
    Some(newest)
}

impl Backups {
    /// Records that the first `at.number` objects of a backup have all changes until the end of the second `at.time`.
    ///
    /// # Errors
    /// The store refuses it.
    pub async fn mark_complete(&self, backup: &Backup, at: Sequence) -> Result<(), ClientError> {
        self.add_numbered(backup, COMPLETE, at, &pb::DumpFrame::default()).await
    }
}

/// A time whose state no backup is known to have. All times are seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unsaved {
    pub asked: i64,
    /// The last saved state before that time.
    pub before: i64,
    /// The first saved state after that time, if there is one.
    pub after: Option<i64>,
}

impl Unsaved {
    /// The line for a reader that goes on with the earlier state.
    pub fn warning(&self) -> String {
        format!(
            "warning: the last saved state before {} is of {}; changes in between, if any, are missing",
            time::show(self.asked),
            time::show(self.before)
        )
    }

    /// The line for a command that must not put the earlier state in place of the asked one.
    pub fn refusal(&self) -> String {
        let choice = |state| format!("--at {}{}", rfc3339(state), time::local_suffix(state));
        let asked = time::show(self.asked);
        let before = choice(self.before);
        match self.after.map(choice) {
            Some(after) => format!(
                "no backup has the state of {asked}: choose the last saved state before it with {before}, or the \
                 first one after it with {after}"
            ),
            None => format!(
                "the backups end before {asked}, so they may lack changes: choose the last saved state with {before}"
            ),
        }
    }
}
