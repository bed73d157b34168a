//! The step of a probe that opens the backup with the newest state. The listing shows whether all its objects exist.
//! Its settings, its last part and its last changes are read and decoded, and all its changes are verified.

use super::{Outcome, Probe};
use crate::volume::catalog::{Catalog, backups_of};
use holdfast_backups::store::{Backup, Backups, MANIFEST, Stored, keys_of};
use holdfast_blocks::object::ObjectError;
use holdfast_common::error::ClientError;
use holdfast_proto::date::rfc3339;
use holdfast_proto::pb;

/// A job replaces a lost backup by itself, so the loss may be of one that is no longer the newest.
const RECENT_COUNT: usize = 3;

impl Probe<'_> {
    /// Empty for a client that is no administrator.
    async fn catalog(&self) -> pb::Catalog {
        let known = Catalog { meta: self.meta, settings: &self.settings }.fetch().await;
        known.ok().flatten().and_then(|known| known.catalog).unwrap_or_default()
    }

    pub(super) async fn open_backup(&self) -> Result<Outcome, ClientError> {
        let status = self.status().await?;
        if status.backed_up.is_none() {
            // The status itself has a finding for that.
            return Ok(Outcome::Passed);
        }
        // Checksums need no key.
        let keys = keys_of(&self.settings, self.backup_key).unwrap_or_default();
        let backups = Backups::open(&self.storage, &self.settings.name, keys)?;
        let custody = status.custody.unwrap_or_default();
        let known = status.upkeep.and_then(|upkeep| upkeep.verified).unwrap_or_default();
        // The catalog saves the listing of all backups, and a read of each manifest.
        if let Some(entry) = self.catalog().await.backups.last()
            && let Ok(Some(stored)) = backups.reread(&Backup::of(&self.settings, entry.made)).await
            && let Ok(outcome) = self.open_newest(&backups, &[stored], &custody, known).await
        {
            return Ok(outcome);
        }
        let among_all = async || self.open_newest(&backups, &backups.stored().await?, &custody, known).await;
        match among_all().await {
            // A job may have replaced the backup while it was read.
            Err(_) => among_all().await,
            opened => opened,
        }
    }

    /// `custody` was read before the listing, so the bucket must have all that it records.
    async fn open_newest(
        &self,
        backups: &Backups,
        listed: &[Stored],
        custody: &pb::Custody,
        known: pb::VerifiedChanges,
    ) -> Result<Outcome, ClientError> {
        let uuid = hex::encode(&self.settings.uuid);
        // Versions before 0.6 record no cluster. A restored volume has only inherited backups at first.
        let clusters = [self.meta.cluster_id(), custody.backup_cluster.clone(), String::new()];
        let is_own = |stored: &&Stored| custody.newest_backup_index == 0 || clusters.contains(&stored.history.cluster);
        let own = listed.iter().filter(|stored| stored.backup.uuid == uuid).filter(is_own);
        let has_noted = own.clone().any(|stored| stored.backup.log_index >= custody.newest_backup_index);
        let newest = own.max_by_key(|stored| stored.backup.until()).filter(|_| has_noted);
        let newest = newest.ok_or_else(|| ClientError::Damaged(format!("its {MANIFEST} is missing or damaged")))?;
        let backup = &newest.backup;
        self.verify_changes(backups, newest, known).await?;
        if backup.until() < custody.newest_state {
            return Err(ClientError::Damaged(format!("its changes of {} are missing", rfc3339(custody.newest_state))));
        }
        let part = backup.parts.last().map(|part| format!("{}/{part}", backup.name()));
        let numbered = newest.settings.iter().chain(newest.changes.usable.last());
        let mut outcome = Outcome::Passed;
        for key in numbered.map(|object| &object.key).chain(&part) {
            if backups.frame_of(backup, key).await?.is_none() {
                outcome = Outcome::NotChecked("its checksums are right, but this machine lacks its key".to_owned());
            }
        }
        Ok(outcome)
    }

    /// Whether one of the last backups has lost its manifest.
    pub(crate) async fn has_lost_backup(&self) -> bool {
        let Ok(backups) = backups_of(&self.settings) else { return false };
        for entry in self.catalog().await.backups.iter().rev().take(RECENT_COUNT) {
            let manifest = format!("{}/{MANIFEST}", Backup::of(&self.settings, entry.made).name());
            if matches!(backups.store.head(&manifest).await, Err(ObjectError::NotFound(_))) {
                return true;
            }
        }
        false
    }
}
