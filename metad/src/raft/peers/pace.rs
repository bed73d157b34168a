//! Pace: spares a follower the work that no client waits for. An append costs about the same whatever it carries. So a
//! follower whose answer came after the commit gets its next entries together, and each follower learns of commits, and
//! applies them, in batches. metad/src/raft/log.md has the price.

use crate::raft::types::AppendRequest;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

/// How long entries and commits are gathered. If the faster follower stalls, one change waits so much longer.
const BATCH_TIME: Duration = Duration::from_millis(10);
/// A larger append is batch enough, and its follower may be catching up.
const BATCH_BYTES: usize = 256 << 10;
const BATCH_ENTRIES: usize = 256;
/// Nothing is gathered for so long after a follower has served a read.
const READS_LAST: Duration = Duration::from_secs(1);

/// What all append streams of a node know.
#[derive(Default)]
pub(in crate::raft) struct Demand {
    committed: AtomicU64,
    read_at: Mutex<Option<Instant>>,
}

impl Demand {
    /// A client waits until a follower has applied the log.
    pub(in crate::raft) fn note_read(&self, now: Instant) {
        *self.read_at.lock() = Some(now);
    }

    fn has_readers(&self, now: Instant) -> bool {
        self.read_at.lock().is_some_and(|at| now < at + READS_LAST)
    }
}

/// The entries of one append.
#[derive(Clone, Copy)]
pub(super) struct Batch {
    /// The last index.
    end: u64,
    /// It is worth gathering more.
    is_small: bool,
}

impl Batch {
    pub(super) fn of(request: &AppendRequest, bytes: usize) -> Option<Batch> {
        let is_small = bytes < BATCH_BYTES && request.entries.len() < BATCH_ENTRIES;
        request.entries.last().map(|last| Batch { end: last.log_id.index, is_small })
    }
}

/// Of one append stream.
#[derive(Default)]
pub(super) struct Pace {
    demand: Arc<Demand>,
    told_commit_at: Option<Instant>,
    rests_until: Option<Instant>,
}

impl Pace {
    pub(super) fn new(demand: Arc<Demand>) -> Pace {
        Pace { demand, told_commit_at: None, rests_until: None }
    }

    /// Leaves the commit index out of an append if that is not due. The commit of its entries brings another request.
    pub(super) fn trim(&mut self, request: &mut AppendRequest, now: Instant) {
        let Some(commit) = request.leader_commit else { return };
        self.demand.committed.fetch_max(commit.index, Relaxed);
        if request.entries.last().is_none_or(|last| last.log_id.index <= commit.index) {
            return;
        }
        match self.told_commit_at.is_some_and(|at| now < at + BATCH_TIME) && !self.demand.has_readers(now) {
            true => request.leader_commit = None,
            false => self.told_commit_at = Some(now),
        }
    }

    /// The follower has synced an append. The streams that a commit has needed never rest.
    pub(super) fn answered(&mut self, batch: Batch, now: Instant) {
        let is_spare = batch.end <= self.demand.committed.load(Relaxed) && !self.demand.has_readers(now);
        self.rests_until = (is_spare && batch.is_small).then(|| self.rest(now).unwrap_or(now + BATCH_TIME));
    }

    /// Until when nothing is sent.
    pub(super) fn rest(&self, now: Instant) -> Option<Instant> {
        self.rests_until.filter(|until| now < *until)
    }
}
