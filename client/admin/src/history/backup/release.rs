//! Frees the data that was deleted before the continuous window, and that no older backup names. Every backup in the
//! bucket counts, pinned or not, so a pin that arrives meanwhile loses nothing.

use super::prune::Plan;
use super::store::{Backups, Stored};
use super::{Job, needs};
use crate::spill::Spill;
use holdfast_common::error::ClientError;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb;
use holdfast_rules::store::codec::Record;
use holdfast_rules::store::records::Deleted;

/// The slices that a new backup lists as deleted.
pub(super) struct DeletedSlices {
    /// The id of each, and the log index of its deletion. A failure of the temporary file must not fail the backup.
    all: Result<Spill<[u64; 2]>, ClientError>,
    pub bytes: u64,
}

impl DeletedSlices {
    pub fn new() -> DeletedSlices {
        DeletedSlices { all: Ok(Spill::default()), bytes: 0 }
    }

    pub fn take(&mut self, pair: &pb::StatePair) {
        let Some(slice_id) = needs::deleted(pair) else { return };
        let Ok(deleted) = Deleted::decode(&pair.value) else { return };
        self.bytes += u64::from(deleted.slice_len);
        if let Ok(all) = &mut self.all
            && let Err(error) = all.push([slice_id, deleted.index])
        {
            self.all = Err(error);
        }
    }
}

/// The work that a pruning leaves.
pub(super) struct Release {
    deleted: DeletedSlices,
    /// The log index of the oldest backup. Mounts delete earlier slices anyway.
    oldest_index: u64,
    /// The log index at which the continuous window begins.
    window_index: u64,
    /// The backups before that.
    sparse: Vec<Stored>,
}

impl Release {
    /// None: no backup is older than the window, an unfinished one may be, or the owner is in doubt.
    pub fn after(plan: &Plan, deleted: DeletedSlices) -> Option<Release> {
        plan.permit.as_ref().filter(|_| !plan.needs_all_slices())?;
        let window_index = plan.continuous().map(|record| record.entry.log_index).min()?;
        let sparse = plan.kept().filter(|record| record.entry.log_index < window_index);
        let oldest_index = sparse.clone().map(|record| record.entry.log_index).min()?;
        Some(Release {
            deleted,
            oldest_index,
            window_index,
            sparse: sparse.map(|record| record.stored.clone()).collect(),
        })
    }
}

impl Job {
    /// A failure only keeps data for longer, so it is a warning.
    pub(super) async fn release(&self, release: Release) {
        if let Err(error) = Box::pin(self.try_release(release)).await {
            self.operator.remark(&format!("warning: all data that was deleted since the oldest backup stays: {error}"));
        }
    }

    async fn try_release(&self, release: Release) -> Result<(), ClientError> {
        let Release { deleted, oldest_index, window_index, sparse } = release;
        let mut deleted = deleted.all?.sorted()?;
        let mut candidates = Spill::default();
        while let Some([slice_id, index]) = deleted.next().await? {
            if oldest_index < index && index <= window_index {
                candidates.push([slice_id])?;
            }
        }
        drop(deleted);
        // The credentials may have changed since the job began.
        let storage = self.status_now().await?.settings.and_then(|settings| settings.storage).unwrap_or_default();
        let backups = Backups::open(&storage, &self.settings.name, self.keys.current())?;
        let mut unnamed = self.sieve.unnamed(&backups, &sparse, candidates, |[slice_id]| *slice_id).await?.sorted()?;
        let examined: Vec<i64> = sparse.iter().map(|stored| stored.backup.made).collect();
        while let Some(page) = unnamed.page().await? {
            for batch in page.as_flattened().chunks(BACKGROUND_BATCH_MAX) {
                let op = pb::ReleaseSlicesOp {
                    volume: self.settings.id,
                    slice_ids: batch.to_vec(),
                    deleted_until: window_index,
                    examined: examined.clone(),
                };
                self.meta.mutate_unbound(op).await?;
            }
        }
        Ok(())
    }
}
