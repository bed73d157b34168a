//! Gives the cluster the key of an encrypted volume's backups, if it lacks that key. Volumes from before feature
//! level 8 do, and only a client has the data key from which it is derived.

use holdfast_backups::derived::{self, DerivedKey};
use holdfast_blocks::codec::cipher::Cipher;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_proto::pb;
use std::sync::Arc;
use std::time::Duration;

const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// # Errors
/// EACCES, if the caller is no administrator.
pub async fn store(meta: &MetaClient, volume: &str, key: DerivedKey) -> Result<(), ClientError> {
    let op = pb::ConfigVolumeOp { name: volume.to_owned(), derived_key: Some(key), ..Default::default() };
    meta.mutate_unbound(op).await.map(drop)
}

/// Stores the key, and tries again until the cluster has answered.
pub(super) async fn offer(meta: Arc<MetaClient>, volume: pb::VolumeSettings, cipher: Arc<Cipher>) {
    let Ok(key) = derived::from_cipher(&cipher) else { return };
    let attempt = || async {
        let now = meta.settings(&volume.name).await?;
        // Another volume may have taken the name while this client had no session.
        if now.uuid == volume.uuid && derived::is_wanted(&now) {
            store(&meta, &volume.name, key.clone()).await?;
            tracing::info!("the volume's backups are encrypted from now on");
        }
        Ok::<_, ClientError>(())
    };
    while let Err(error) = attempt().await {
        tracing::debug!(%error, "cannot store the key of the backups");
        // `holdfast doctor` tells an administrator.
        if matches!(error, ClientError::Refused(_)) {
            return;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
