//! SliceIds: gives out the ids of new slices, without a request to the cluster.
//!
//! Invariant: no id is given twice, also not by the next process of the mount. The notes are always ahead.

use crate::session_id::SessionId;
use holdfast_blocks::staging::disk::DiskStage;
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_notes::{Found, Notes, kinds};
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::slice_id;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Slice ids that are left for writes that are running when a mount has used up the others.
const SLICE_IDS_SPARE: u64 = 1 << 20;
/// A client skips fewer than so many thousands of slice ids, each a directory of the bucket. Three quarters are left.
const SKIPPED_THOUSANDS: u64 = slice_id::STAGED / 4 / 1000;
/// Slice ids are noted as used so many at a time. The next process of the mount skips the rest.
const SLICE_IDS_NOTED: u64 = 256;

pub struct SliceIds {
    next: AtomicU64,
    /// What the notes say of `next`.
    unused: Mutex<u64>,
    notes: Notes,
    has_frames: bool,
    stage: Option<Arc<DiskStage>>,
}

impl SliceIds {
    pub(crate) fn new(notes: Notes, has_frames: bool, stage: Option<Arc<DiskStage>>) -> SliceIds {
        SliceIds { next: AtomicU64::new(1), unused: Mutex::default(), notes, has_frames, stage }
    }

    /// Goes on behind the ids of an earlier process.
    pub(crate) fn resume(&self, found: &Found) {
        if let Some(ids) = found.get::<kinds::SliceIds>(kinds::ONLY).filter(|_| !bugs::planted(Bug::ReusedIds)) {
            self.next.store(ids.unused, Relaxed);
        }
    }

    /// # Errors
    /// The ids that are left belong to writes that are running.
    pub(crate) fn check_left(&self) -> Result<(), ClientError> {
        let ids = if self.may_stage() { slice_id::STAGED } else { slice_id::ENCODED };
        if self.next.load(Relaxed) > ids - SLICE_IDS_SPARE {
            return Err(ClientError::Unavailable("this mount has used up its slice ids: mount again".into()));
        }
        Ok(())
    }

    fn may_stage(&self) -> bool {
        self.stage.as_ref().is_some_and(|stage| stage.takes_blocks())
    }

    /// Call it before the first write. Copies of a cluster can give out the same session number, and two such sessions
    /// must still name their objects differently.
    pub fn randomize(&self) {
        if !bugs::planted(Bug::ReusedIds) {
            self.next.store(1 + random::number() % SKIPPED_THOUSANDS * 1000, Relaxed);
        }
    }

    /// A new slice id. It contains the session, so it is unique in the cluster.
    pub(crate) fn next(&self, session: SessionId) -> u64 {
        let format = if self.has_frames { slice_id::ENCODED } else { 0 };
        let staged = if self.may_stage() { slice_id::STAGED } else { 0 };
        let (counter, mut unused) = (self.next.fetch_add(1, Relaxed), self.unused.lock());
        if counter >= *unused {
            *unused = counter + SLICE_IDS_NOTED;
            self.notes.put(kinds::ONLY, &kinds::SliceIds { unused: *unused });
        }
        slice_id::new(session.get(), counter | format | staged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_process_repeats_no_id() {
        let notes = Notes::create().expect("shared memory");
        let old = SliceIds::new(notes.clone(), false, None);
        let last = (0..SLICE_IDS_NOTED + 1).map(|_| old.next(SessionId::new(9))).max();
        let new = SliceIds::new(notes.clone(), false, None);
        new.resume(&notes.read().expect("reads"));
        assert!(Some(new.next(SessionId::new(9))) > last);
        assert_eq!(slice_id::session(new.next(SessionId::new(10))), 10);
    }
}
