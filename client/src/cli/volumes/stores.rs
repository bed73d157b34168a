//! Finds out whether a command has changed what the cluster keeps of a volume's stores: their places, options and keys.

use crate::cli::block_on;
use holdfast_admin::import::access::with_credentials;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb;

#[derive(PartialEq)]
struct Stores {
    storages: Vec<Option<pb::Storage>>,
    /// Names and upload limits.
    replicas: Vec<(String, u64)>,
    sources: Vec<pb::Source>,
}

async fn read(config: &MetaConfig, volume: &str) -> Result<Stores, ClientError> {
    let status = MetaClient::connect(config.clone()).await?.volume(volume).await?;
    // A client with a grant for one directory does not get them.
    let of_sources = with_credentials(config, &status).await.unwrap_or_default();
    let settings = status.settings.unwrap_or_default();
    let roles = settings.role_keys.unwrap_or_default();
    let mut storages = vec![settings.storage, roles.reader, roles.writer];
    storages.extend(of_sources.into_iter().map(|told| told.credentials));
    let mut replicas = Vec::new();
    for replica in status.replicas {
        storages.extend([replica.storage, replica.readers]);
        replicas.push((replica.name, replica.upload_limit));
    }
    // The same secrets are sealed differently each time.
    for storage in storages.iter_mut().flatten() {
        storage.sealed.clear();
    }
    let sources = status.sources.into_iter().map(|source| pb::Source { shown_bytes: 0, ..source }).collect();
    Ok(Stores { storages, replicas, sources })
}

/// Returns whether `work` has changed them, and its result.
pub fn changed_by<T>(
    config: &MetaConfig,
    volume: &str,
    work: impl Future<Output = Result<T, ClientError>>,
) -> Result<(bool, T), ClientError> {
    let before = block_on(read(config, volume))?;
    let result = block_on(work)?;
    let after = block_on(read(config, volume))?;
    Ok((after != before, result))
}
