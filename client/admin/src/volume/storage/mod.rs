//! The storage settings of a volume: from what people type to what the cluster keeps, and the test that they work.

pub(crate) mod earlier;
pub(crate) mod folders;
pub(crate) mod place;
pub(crate) mod reach;
pub(crate) mod relocate;

pub use holdfast_backups::bucket::{BucketOptions, credentials, full_url, names};
pub(crate) use holdfast_backups::bucket::{read_bucket, read_bucket_quietly, warn_of_options};

use crate::Operator;
use holdfast_backups::store::BACKUPS_PREFIX;
use holdfast_blocks::codec::formats::{Compression, Formats};
use holdfast_blocks::object;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::sync::Arc;

/// How long each step of the store's test is retried, unless the volume's settings say otherwise.
pub(crate) const PROOF_DEADLINE_MS: u64 = 10_000;

/// The storage with another compression of new data.
///
/// # Errors
/// Usage: an option of the storage is wrong.
pub fn compressed(mut storage: pb::Storage, chosen: Option<Compression>) -> Result<pb::Storage, ClientError> {
    if let Some(Compression(codec)) = chosen {
        let formats = Formats::of(&storage).map_err(ClientError::Usage)?;
        Formats { codec, ..formats }.set(&mut storage);
    }
    Ok(storage)
}

/// What a command does about a lifecycle rule that will delete or archive a volume's objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HarmfulRules {
    #[default]
    Refuse,
    /// The objects are there already, or the operator knows better.
    Warn,
}

impl HarmfulRules {
    /// Tells the operator the warnings of `try_store`, or refuses the store.
    pub(crate) fn judge(self, warnings: &[String], operator: &dyn Operator) -> Result<(), ClientError> {
        let harmful = warnings.iter().find(|warning| object::HARMFUL_RULES.contains(&warning.as_str()));
        if let Some(rule) = harmful.filter(|_| self == HarmfulRules::Refuse) {
            return Err(ClientError::Failed(format!(
                "nothing was changed: {rule}, or limit it to another prefix. If it cannot harm the volume, add \
                 --ignore-lifecycle-rules"
            )));
        }
        warnings.iter().for_each(|warning| operator.remark(&format!("warning: {warning}")));
        Ok(())
    }
}

/// Whether a test of a store may create the volume's folder in a directory or on a WebDAV server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Folder {
    New,
    /// If it is missing, its disk is not mounted. What mounts wrote into a new one would be hidden later.
    Existing,
}

/// Puts, reads, lists and deletes an object where the volume's objects are. Warns of a store that keeps what is
/// deleted, or deletes what is needed.
///
/// # Errors
/// The store fails at one of these steps.
pub async fn prove(settings: &pb::VolumeSettings, folder: Folder, operator: &dyn Operator) -> Result<(), ClientError> {
    HarmfulRules::Warn.judge(&try_store(settings, folder).await?, operator)
}

/// The same, but returns the warnings.
pub(crate) async fn try_store(settings: &pb::VolumeSettings, folder: Folder) -> Result<Vec<String>, ClientError> {
    let mut storage = settings.storage.clone().unwrap_or_default();
    // A person waits for this test. The stored settings keep the usual deadline.
    storage.options.entry("retry_deadline_ms".to_owned()).or_insert_with(|| PROOF_DEADLINE_MS.to_string());
    let prefix = holdfast_blocks::keys::volume_prefix(settings);
    let store = object::open(&storage, &prefix, Arc::default())?;
    if folder == Folder::Existing {
        store.check_folder().await?;
    }
    object::prove(&store, settings.block_size).await?;
    read_rules(&store, &settings.name).await;
    Ok(store.warnings())
}

/// Afterwards, the store's `warnings` name the bucket's rules for the blocks and the backups of this volume.
pub(crate) async fn read_rules(store: &object::Store, volume: &str) {
    store.read_bucket_settings().await;
    store.read_backup_rules(&format!("{BACKUPS_PREFIX}{volume}")).await;
}
