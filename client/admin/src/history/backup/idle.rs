//! After an hour without changes, a job renews its backup instead of making a new one. Only a backup that the bucket
//! still has whole is renewed. client/admin/src/history/backup/backups.md has the design.

use super::Job;
use super::release::DeletedSlices;
use super::store::{Backup, Backups};
use holdfast_common::error::ClientError;
use holdfast_proto::custody::HOUR_S;
use holdfast_proto::pb;
use holdfast_rules::store::keys::kind;
use std::time::Duration;

/// Each renewal adds an object that a restore must read. So a new backup is made after 30 days in any case.
pub(crate) const RENEWALS_MAX: u32 = 720;

/// The time between two backups or renewals. Tests shorten it.
pub fn hour() -> Duration {
    let shortened = std::env::var("HOLDFAST_TEST_BACKUP_HOUR_S").ok().and_then(|text| text.parse().ok());
    Duration::from_secs(shortened.unwrap_or(HOUR_S).clamp(1, HOUR_S).unsigned_abs())
}

/// False if the frame only records that the objects of long-removed files were deleted.
pub(crate) fn changes_files(frame: &pb::DumpFrame) -> bool {
    let mut keys = frame.pairs.iter().map(|pair| &pair.key).chain(&frame.removed);
    keys.any(|key| !matches!(key.first(), Some(&(kind::DELETED | kind::USAGE))))
}

impl Job {
    /// The backup as the bucket has it now. None: it lacks an object, a check has found it damaged, or this client may
    /// not read the catalog. `replica`: its id, or 0 for the primary bucket.
    pub(super) async fn renewable(
        &self,
        backups: &Backups,
        backup: &Backup,
        replica: u64,
    ) -> Result<Option<Backup>, ClientError> {
        let Some(known) = self.catalog(&self.settings).fetch().await? else { return Ok(None) };
        let checks = known.catalog.unwrap_or_default().checks;
        if checks.iter().any(|check| check.is_damaged && check.replica == replica && check.made == backup.made) {
            return Ok(None);
        }
        let stored = backups.reread(backup).await?;
        Ok(stored.filter(|stored| stored.damage().is_none() && stored.settings.is_some()).map(|stored| stored.backup))
    }

    /// Reads the list from the cluster, as a new backup would.
    pub(super) async fn deleted_slices(&self, status: &pb::VolumeStatusReply) -> Result<DeletedSlices, ClientError> {
        let mut deleted = DeletedSlices::new();
        if status.deleted_slices == 0 {
            return Ok(deleted);
        }
        let request = pb::DumpRequest { volume: self.settings.name.clone(), ..Default::default() };
        let mut frames = self.upkeep.dump(request).await?;
        while let Ok(Some(frame)) = frames.message().await {
            frame.pairs.iter().for_each(|pair| deleted.take(pair));
            if frame.is_end {
                return Ok(deleted);
            }
        }
        Err(ClientError::Unavailable("the list of deleted slices was interrupted".to_owned()))
    }
}
