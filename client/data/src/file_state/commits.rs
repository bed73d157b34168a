//! Pure: what is known of the committed file, and the one commit that may be under way.
//!
//! Invariant: dirty slices become committed ones in one event, so a read never misses them.

use super::{FileState, Moment};
use crate::chunk_writer::Batch;
use crate::layout::range_of;
use crate::read_plan::SliceMap;
use crate::slice_lists::SliceLists;
use holdfast_common::error::ClientError;
use holdfast_meta::cancellation::Cancellation;
use holdfast_proto::features::Feature;
use holdfast_proto::{FsErrno, pb};
use std::ops::{Range, RangeInclusive};
use std::time::Instant;

/// The file at one data version.
#[derive(Debug, Default)]
pub(super) struct Committed {
    pub size: u64,
    pub version: u64,
    /// Since this data version, nobody but this mount has changed the data.
    pub own_since: u64,
    pub lists: SliceLists,
}

pub(super) struct CommitInFlight {
    pub seqs: Vec<u64>,
    pub slice_ids: Vec<u64>,
    pub cancellation: Cancellation,
    pub is_late: bool,
    began: pb::TimeSpec,
    /// The file may get other bytes than the slices have, because pages were merged.
    is_merged: bool,
    /// What was known before newer attributes overtook the answer. Only the answer tells whose change they show.
    overtaken: Option<Committed>,
}

/// A data version of a file, and its size then.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Found {
    pub version: u64,
    pub size: u64,
}

/// What a merge of mapped pages adds to a commit (`committer/merge.rs`).
#[derive(Clone, Debug, Default)]
pub struct Condition {
    /// The file that the pages were merged with. None: the commit has no such pages.
    pub found: Option<Found>,
    /// The commit fails if others have changed these ranges since.
    pub merged: Vec<Range<u64>>,
    /// The commit leaves these ranges as they are.
    pub spared: Vec<Range<u64>>,
    /// Slices that lie over those of the batch, with the bytes of other clients.
    pub patches: Vec<pb::Piece>,
}

fn to_wire(ranges: &[Range<u64>]) -> Vec<pb::ByteRange> {
    ranges.iter().map(|range| pb::ByteRange { start: range.start, end: range.end }).collect()
}

impl FileState {
    pub fn version(&self) -> u64 {
        self.committed.version
    }

    pub fn found(&self) -> Found {
        Found { version: self.committed.version, size: self.committed.size }
    }

    /// The data versions up to the newest one, between which only this mount has changed the file.
    pub fn own_versions(&self) -> RangeInclusive<u64> {
        self.committed.own_since..=self.committed.version
    }

    /// As `own_versions`. None: the answer to a commit may still show that the first one is earlier.
    pub fn settled_versions(&self) -> Option<RangeInclusive<u64>> {
        self.commit.as_ref().is_none_or(|commit| commit.overtaken.is_none()).then(|| self.own_versions())
    }

    /// Takes newer attributes, and drops the slices of the older version.
    pub fn observed(&mut self, attr: &pb::Attr, now: Instant) {
        if attr.data_version <= self.committed.version {
            return;
        }
        let version = attr.data_version;
        let newer = Committed { size: attr.size, version, own_since: version, lists: SliceLists::default() };
        let older = std::mem::replace(&mut self.committed, newer);
        if let Some(commit) = &mut self.commit {
            commit.overtaken = Some(older);
        }
        self.write_time.observe(attr, now);
    }

    /// Takes the server's slices from `from` on, unless they are stale.
    ///
    /// # Errors
    /// The server's list contradicts itself.
    pub fn listed(&mut self, reply: pb::ReadSlicesReply, from: u64, now: Instant) -> Result<(), String> {
        let attr = reply.attr.ok_or("a list of slices came without attributes")?;
        self.observed(&attr, now);
        if attr.data_version == self.committed.version && reply.end > from {
            self.committed.lists.insert(SliceMap::new(from..reply.end, reply.slices, self.dirty.block_bytes())?);
        }
        Ok(())
    }

    /// Takes slices of the newest data version that were fetched before the open, unless it has some already.
    pub fn prefetched(&mut self, list: SliceMap) {
        if self.committed.lists.is_empty() {
            self.committed.lists.insert(list);
        }
    }

    /// The next read outside of `kept` asks for the slices again.
    pub fn forget_lists_outside(&mut self, kept: &Range<u64>) {
        self.committed.lists.forget_outside(kept);
    }

    /// Returns the commit of a batch, without its inode number. `time_at`: what the cluster's clock showed at a moment.
    ///
    /// # Errors
    /// The data was discarded since the batch was formed.
    pub fn commit_begins(
        &mut self,
        batch: &Batch,
        condition: &Condition,
        cancellation: Cancellation,
        moment: Moment,
        time_at: impl FnOnce(Instant) -> pb::TimeSpec,
    ) -> Result<pb::CommitWriteOp, ClientError> {
        self.check().map_err(|_| FsErrno::Io)?;
        // Its writer may have died since the batch was formed.
        let late = self.dirty.late_of(batch);
        let is_last = batch.seqs.len() == self.dirty.count();
        let time = self.write_time.commit_begins(is_last, moment.instant, time_at);
        let found = condition.found.unwrap_or(self.found());
        let mut op = pb::CommitWriteOp {
            slices: [&batch.slices[..], &condition.patches].concat(),
            kill_priv: self.kill_priv,
            appended_at: batch.appended_at,
            found_version: found.version,
            written: time.map(|time| time.written),
            is_seen: time.map(|time| time.is_seen),
            ..Default::default()
        };
        if self.has_history(batch, moment.level) {
            op.late = late;
            op.merged = to_wire(&condition.merged);
            op.spared = to_wire(&condition.spared);
            op.found_size = if op.merged.is_empty() { 0 } else { found.size };
        } else {
            op.found_version = late.map_or(found.version, |late| late.version.min(found.version));
            op.is_late = late.is_some() || condition.found.is_some();
        }
        self.commit = Some(CommitInFlight {
            seqs: batch.seqs.clone(),
            slice_ids: batch.slices.iter().map(|slice| slice.slice_id).collect(),
            cancellation,
            is_late: late.is_some(),
            began: moment.time,
            is_merged: !condition.patches.is_empty() || !condition.spared.is_empty(),
            overtaken: None,
        });
        Ok(op)
    }

    /// Whether the cluster knows which ranges of the file have changed since a batch was written. If not, any change
    /// refuses a conditional commit.
    pub fn has_history(&self, batch: &Batch, level: u32) -> bool {
        Feature::WriteHistory.is_at(level) && self.dirty.late_of(batch).is_none_or(|late| late.size.is_some())
    }

    /// `found_version`: the data version that the file had before.
    pub fn commit_succeeded(&mut self, batch: &Batch, attr: &pb::Attr, found_version: u64, now: Instant) {
        let Some(commit) = self.commit.take() else { return self.observed(attr, now) };
        let late = self.dirty.late_of(batch).filter(|_| commit.is_late);
        let end = batch.slices.last().map(|slice| range_of(slice).end);
        let has_moved = batch.appended_at.is_some() && end != Some(attr.size);
        let may_have_given_way = late.is_some_and(|late| late.version != found_version);
        let is_as_sent = !has_moved && !may_have_given_way && !commit.is_merged;
        let was_own = |older: &Committed| older.version == found_version && self.version() == attr.data_version;
        if let Some(older) = commit.overtaken.filter(|older| is_as_sent && was_own(older)) {
            self.committed = older;
        }
        let is_own = is_as_sent && found_version == self.committed.version && attr.data_version >= found_version;
        if is_own {
            self.committed.lists.add(&batch.slices, self.committed.size..attr.size);
            self.committed.version = attr.data_version;
            self.committed.size = attr.size;
            self.write_time.committed(attr);
            if let Some((bases, start)) = self.bases.as_mut().zip(batch.appended_at) {
                bases.append_stayed(&(start..attr.size), self.committed.own_since);
            }
        } else {
            self.observed(attr, now);
        }
        self.write_time.commit_ended();
        self.slices_committed(batch.through(), is_own);
        if !may_have_given_way || late.is_some_and(|late| late.size.is_none()) {
            self.order_rest_after(attr, commit.began);
        }
        self.dirty_since = self.dirty_since.and(Some(now));
    }

    /// The slices up to `through` become the bases of their pages. `is_current`: the file has just these bytes there.
    pub(super) fn slices_committed(&mut self, through: u64, is_current: bool) {
        if let Some(bases) = &mut self.bases {
            let version = if is_current { self.committed.own_since } else { 0 };
            bases.committed(through, self.dirty.placed_through(through), version);
        }
        self.dirty.remove(through);
        self.slices_removed();
    }

    /// The commit has not happened, or nobody waits for its answer any more. Its slices stay dirty.
    pub fn commit_failed(&mut self) {
        self.commit = None;
        self.write_time.commit_ended();
    }

    /// Whether a commit that is still to begin gives the file at least this size.
    pub(super) fn has_later_commit(&self, size: u64) -> bool {
        let in_commit = self.commit.as_ref().map_or(0, |commit| commit.seqs.len());
        in_commit < self.dirty.count() && self.dirty.end() >= Some(size)
    }
}
