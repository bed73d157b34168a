//! Checks that the newest backup of a volume is still whole. A store may lose or damage it after it was written.

use crate::store::{Backup, Backups, History, MANIFEST, REQUESTS_MAX, Stored};
use futures::{StreamExt, TryStreamExt};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;

impl Backups {
    /// Reads the newest backup that this cluster has made of a volume, which needs no key. `noted_index`: the log
    /// index of the newest backup that the cluster knows of, or 0.
    ///
    /// # Errors
    /// Damaged, if one of its objects is missing or has a wrong checksum. Others, if the store fails.
    pub async fn check_newest(
        &self,
        volume: &pb::VolumeSettings,
        cluster: String,
        noted_index: u64,
    ) -> Result<(), ClientError> {
        let uuid = Backup::of(volume, 0).uuid;
        let history = History { cluster, volume_id: volume.id };
        // Versions before 0.6 record no history.
        let is_own = |stored: &Stored| {
            stored.backup.uuid == uuid && (stored.history == history || stored.history.cluster.is_empty())
        };
        let all = self.stored().await?;
        let Some(newest) = all.iter().rfind(|stored| is_own(stored) && stored.backup.log_index >= noted_index) else {
            return Err(ClientError::Damaged(format!("its {MANIFEST} is missing or damaged")));
        };
        if let Some(damage) = newest.damage() {
            return Err(ClientError::Damaged(damage));
        }
        let numbered = newest.changes.usable.iter().chain(&newest.settings);
        let mut keys: Vec<String> = numbered.map(|object| object.key.clone()).collect();
        keys.extend(newest.backup.parts.iter().map(|part| format!("{}/{part}", newest.backup.name())));
        let verify = |key: String| async move { self.body(&key).await.map(drop) };
        futures::stream::iter(keys).map(verify).buffered(REQUESTS_MAX).try_collect().await
    }
}
