//! Deletes backups. The caller has decided which, and that it may.

use crate::store::{Backup, Backups, MANIFEST, store_error};
use crate::survey::{Directory, PRUNING};
use bytes::Bytes;
use holdfast_blocks::object::{DELETE_ALL_MAX, ObjectError};
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_proto::custody::HOUR_S;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a failed backup tries to delete its objects. The store may be why it has failed.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);

impl Backups {
    /// Marks a backup for deletion, unless it has got a hold or a pin. Returns whether it may be deleted.
    ///
    /// Each side writes its object first, and then lists the directory. So a hold either wins here, or sees the mark.
    pub async fn condemn(&self, backup: &Backup, now: i64) -> Result<bool, ClientError> {
        let mark = format!("{}/{PRUNING}{now:012}-{:08x}", backup.name(), random::number() as u32);
        match self.store.put(&mark, Bytes::new()).await {
            // A full bucket takes no hold either, and only deletions can free it.
            Err(error) if error.is_full() || matches!(error, ObjectError::Refused(_)) => {}
            put => put.map_err(store_error)?,
        }
        let is_held = self.directory(&backup.name()).await?.holds(now).next().is_some();
        if is_held {
            self.release(&mark).await?;
        }
        Ok(!is_held)
    }

    /// Removes the marks that killed jobs have left on a backup that is kept after all.
    pub async fn remove_stale_marks(
        &self,
        backup: &Backup,
        directory: &Directory,
        now: i64,
    ) -> Result<(), ClientError> {
        let fresh = format!("{PRUNING}{:012}", now - HOUR_S);
        for mark in directory.names(PRUNING).filter(|mark| **mark < fresh) {
            self.release(&format!("{}/{mark}", backup.name())).await?;
        }
        Ok(())
    }

    /// Deletes the objects of a backup that this process could not finish. The next pruning gets what is left.
    pub async fn discard(&self, backup: &Backup) {
        let own = backup.name();
        let _ = tokio::time::timeout(DISCARD_TIMEOUT, self.delete(backup, |name, _| name == own)).await;
    }

    /// Deletes directories of one volume's backups. `is_due` gets the name of each, and whether it was finished.
    /// Another cluster may have a volume of the same name in this bucket: its backups stay.
    pub async fn delete(&self, like: &Backup, is_due: impl Fn(&str, bool) -> bool) -> Result<(), ClientError> {
        let is_own = |name: &str| name.split_once('-').is_some_and(|(_, volume)| Some(volume) == like.uuid.get(..8));
        let listed = self.store.list("").await.map_err(store_error)?;
        let places = listed.iter().filter_map(|(key, _)| key.split_once('/'));
        let finished: BTreeSet<&str> = places.filter(|(_, object)| *object == MANIFEST).map(|(name, _)| name).collect();
        let (manifests, parts): (Vec<_>, Vec<_>) = listed
            .iter()
            .map(|(key, _)| key.clone())
            .filter(|key| {
                key.split_once('/').is_some_and(|(name, _)| is_own(name) && is_due(name, finished.contains(name)))
            })
            .partition(|key| key.ends_with(MANIFEST));
        let (marks, parts): (Vec<_>, Vec<_>) = parts.into_iter().partition(|key| key.contains(&format!("/{PRUNING}")));
        // `whole.json` goes first: if this is interrupted, no half backup counts.
        // The mark goes last, because it tells the remains from a damaged backup.
        for keys in manifests.chunks(1).chain(parts.chunks(DELETE_ALL_MAX)).chain(marks.chunks(DELETE_ALL_MAX)) {
            self.store.delete_all(keys).await.map_err(store_error)?;
        }
        Ok(())
    }
}
