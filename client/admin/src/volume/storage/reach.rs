//! Whether this machine reaches the bucket of a volume. Writes nothing, and works with the keys of every role.

use super::PROOF_DEADLINE_MS;
use holdfast_blocks::keys::{block_key, volume_prefix};
use holdfast_blocks::object::{self, ObjectError};
use holdfast_proto::pb;
use std::path::Path;
use std::sync::Arc;

/// A person waits for these requests.
pub(crate) fn hasty(mut storage: pb::Storage) -> pb::Storage {
    storage.options.insert("retry_deadline_ms".to_owned(), PROOF_DEADLINE_MS.to_string());
    storage
}

/// None: the bucket is no directory.
pub fn directory(storage: &pb::Storage) -> Option<&Path> {
    (storage.kind == "file").then(|| Path::new(storage.url.strip_prefix("file://").unwrap_or(&storage.url)))
}

pub async fn check(volume: &pb::VolumeSettings) -> Result<(), String> {
    let storage = hasty(volume.storage.clone().unwrap_or_default());
    let asked = ask(&storage, &volume_prefix(volume)).await;
    asked.map_err(|why| format!("this machine cannot reach volume {} in {} ({why})", volume.name, storage.url))
}

pub async fn ask(storage: &pb::Storage, prefix: &str) -> Result<(), String> {
    // Another machine may have a directory of the same name.
    if let Some(dir) = directory(storage) {
        return dir.join(prefix).metadata().map(drop).map_err(|error| error.to_string());
    }
    let store = object::open(storage, prefix, Arc::default()).map_err(|error| error.to_string())?;
    match store.get(&block_key(0, 0, 1)).await {
        Ok(_) | Err(ObjectError::NotFound(_)) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}
