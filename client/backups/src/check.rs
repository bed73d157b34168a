//! Checks that the newest backup of a volume is still whole. A store may lose or damage it after it was written.

use crate::store::{Backup, Backups, MANIFEST, store_error};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;

impl Backups {
    /// Says what is wrong with the newest backup. `deep`: reads its objects too, which needs no key.
    ///
    /// # Errors
    /// The store does not answer, or these keys may not read backups.
    pub async fn damage(&self, volume: &pb::VolumeSettings, deep: bool) -> Result<Option<String>, ClientError> {
        let own = Backup::of(volume, 0).uuid;
        let ending = format!("-{}/{MANIFEST}", own.get(..8).unwrap_or_default());
        let listed = self.store.list("").await.map_err(store_error)?;
        let manifests = listed.iter().map(|(key, _)| key).filter(|key| key.ends_with(&ending));
        let Some(manifest) = manifests.max().cloned() else { return Ok(None) };
        let all = self.stored_among(listed).await?;
        let Some(newest) = all.iter().find(|stored| manifest.starts_with(&stored.backup.name())) else {
            return Ok(Some(format!("{manifest} is damaged")));
        };
        if !deep || newest.damage().is_some() {
            return Ok(newest.damage());
        }
        let mut keys: Vec<String> = newest.changes.usable.iter().map(|object| object.key.clone()).collect();
        keys.extend(newest.backup.parts.iter().map(|part| format!("{}/{part}", newest.backup.name())));
        for key in keys {
            match self.body(&key).await {
                Err(ClientError::Damaged(why)) => return Ok(Some(why)),
                read => read?,
            };
        }
        Ok(None)
    }
}
