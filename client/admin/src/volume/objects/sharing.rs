//! Finds two volumes of a cluster that have the same objects. Each would delete what the other still needs, so none is
//! made, and commands that delete objects refuse those that earlier releases made.

use bytes::Bytes;
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::{self, ObjectError};
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_meta::MetaClient;
use holdfast_proto::pb;
use std::sync::Arc;

/// How long a store is asked.
const DEADLINE_MS: &str = "10000";

/// The name of another volume of the cluster that has its objects in the same place.
///
/// # Errors
/// The cluster or a store does not answer.
pub(crate) async fn sharer(meta: &MetaClient, settings: &pb::VolumeSettings) -> Result<Option<String>, ClientError> {
    let prefix = volume_prefix(settings);
    let listed = meta.query_unbound(pb::ListVolumesQuery {}).await?.reply.volumes;
    for other in listed.iter().filter(|other| other.uuid != settings.uuid && volume_prefix(other) == prefix) {
        let theirs = meta.volume(&other.name).await?.settings.and_then(|known| known.storage).unwrap_or_default();
        let ours = settings.storage.clone().unwrap_or_default();
        let is_same = is_same_bucket(ours, theirs, &prefix).await.map_err(|error| {
            ClientError::store(format!(
                "volume \"{}\" has objects below {prefix}, too, and it is unknown if that is the same bucket: {error}",
                other.name
            ))
        })?;
        if is_same {
            return Ok(Some(other.name.clone()));
        }
    }
    Ok(None)
}

/// Call it before a new folder is made.
///
/// # Errors
/// A volume or a replica of the cluster has this place, and its disk is not mounted. Or the cluster does not answer.
pub(crate) async fn check_known_folder(meta: &MetaClient, settings: &pb::VolumeSettings) -> Result<(), ClientError> {
    let prefix = volume_prefix(settings);
    let ours = settings.storage.clone().unwrap_or_default();
    let is_ours = |theirs: &pb::Storage| theirs.url.trim_end_matches('/') == ours.url.trim_end_matches('/');
    let listed = meta.query_unbound(pb::ListVolumesQuery {}).await?.reply.volumes;
    for other in listed.iter().filter(|other| volume_prefix(other) == prefix) {
        let status = meta.volume(&other.name).await?;
        let of_replicas = status.replicas.iter().filter_map(|replica| replica.storage.as_ref());
        let own = status.settings.as_ref().and_then(|known| known.storage.as_ref());
        if of_replicas.chain(own).any(is_ours) {
            object::open(&ours, &prefix, Arc::default())?.check_folder().await?;
        }
    }
    Ok(())
}

/// A bucket has many URLs, so this looks in one for an object that is put into the other.
pub(crate) async fn is_same_bucket(
    mut ours: pb::Storage,
    mut theirs: pb::Storage,
    prefix: &str,
) -> Result<bool, ClientError> {
    if (&ours.kind, &ours.url) == (&theirs.kind, &theirs.url) {
        return Ok(true);
    }
    for storage in [&mut ours, &mut theirs] {
        storage.options.insert("retry_deadline_ms".to_owned(), DEADLINE_MS.to_owned());
    }
    let (ours, theirs) = (object::open(&ours, prefix, Arc::default())?, object::open(&theirs, prefix, Arc::default())?);
    let key = format!("proof/{:016x}", random::number());
    ours.put(&key, Bytes::from_static(b"the same bucket?")).await?;
    let seen = theirs.head(&key).await;
    ours.delete(&key).await?;
    match seen {
        Ok(_) => Ok(true),
        Err(ObjectError::NotFound(_)) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// # Errors
/// Failed, if another volume has the same objects. `advice` says what to do about "the other volume".
pub async fn refuse(meta: &MetaClient, settings: &pb::VolumeSettings, advice: &str) -> Result<(), ClientError> {
    match sharer(meta, settings).await? {
        None => Ok(()),
        Some(other) => Err(ClientError::Failed(format!(
            "nothing was changed: volume \"{other}\" has the same objects (below {}), and each of the two would delete \
             what the other one needs; {advice}",
            volume_prefix(settings)
        ))),
    }
}
