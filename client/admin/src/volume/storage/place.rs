//! What a command finds out about a typed bucket: the spelling of its folder, and the options for fast uploads.

use super::PROOF_DEADLINE_MS;
use crate::Operator;
use bytes::Bytes;
use holdfast_backups::bucket::legacy;
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::folders::Folders;
use holdfast_blocks::object::{self, ObjectError, tuning};
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_proto::pb;
use std::sync::Arc;

/// Gives a volume the folder that has its objects. If there are none yet, that is the literal one where possible.
///
/// # Errors
/// As `Folders::with_objects`.
pub(crate) async fn choose_folder(
    settings: &mut pb::VolumeSettings,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let prefix = volume_prefix(settings);
    let Some(storage) = &mut settings.storage else { return Ok(()) };
    if storage.kind != "file" && holdfast_blocks::object::spelling::unsigned(&storage.url).contains(['#', '?', '\\']) {
        return Err(ClientError::Usage(
            "the bucket URL has a #, ? or \\, which is no part of a folder's name: write %23, %3F or %5C. For a \
             volume that is older than 0.10, end the URL before the # or ?, and write / for \\"
                .to_owned(),
        ));
    }
    let mut hasty = storage.clone();
    hasty.options.entry("retry_deadline_ms".to_owned()).or_insert_with(|| PROOF_DEADLINE_MS.to_string());
    let Some(folders) = Folders::of(&hasty) else { return Ok(()) };
    let is_literal = match folders.with_objects(&prefix).await? {
        Some(found) => *found == folders.literal,
        // A policy may have been written for the encoded folder of older volumes.
        None => !refuses_puts(&folders.literal, &prefix).await? || refuses_puts(&folders.encoded, &prefix).await?,
    };
    if is_literal {
        storage.url = folders.literal.url;
        operator.remark(&format!("note: the bucket is recorded as {}", storage.url));
    } else {
        let name = folders.encoded_name;
        operator.remark(&format!("note: the objects are in the folder {name}, as with versions before 0.6"));
    }
    Ok(())
}

/// `choose_folder` for a volume that exists already, and may be where versions up to 0.6 put it. `typed`: the value of
/// `--bucket`.
pub(crate) async fn locate(
    settings: &mut pb::VolumeSettings,
    typed: &str,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let prefix = volume_prefix(settings);
    legacy::locate(settings.storage.get_or_insert_default(), typed, &prefix, operator).await?;
    choose_folder(settings, operator).await
}

async fn refuses_puts(storage: &pb::Storage, prefix: &str) -> Result<bool, ClientError> {
    let store = object::open(storage, prefix, Arc::default())?;
    let key = format!("proof/{:016x}", random::number());
    match store.put(&key, Bytes::from_static(b"this folder?")).await {
        Err(ObjectError::Refused(_)) => return Ok(true),
        put => put?,
    }
    store.delete(&key).await?;
    Ok(false)
}

/// Records the options for fast uploads that the store supports, and returns them.
pub(crate) async fn tune(settings: &mut pb::VolumeSettings) -> tuning::Options {
    let prefix = volume_prefix(settings);
    let storage = settings.storage.get_or_insert_default();
    let found = Box::pin(tuning::probe(storage, &prefix)).await;
    tuning::record(storage, found);
    found
}

/// Whether a storage has options that `tune` records.
pub(crate) fn is_tuned(storage: Option<&pb::Storage>) -> bool {
    storage.is_some_and(|storage| !tuning::recorded(storage).is_empty())
}
