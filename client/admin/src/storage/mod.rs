//! The storage settings of a volume: from what people type to what the cluster keeps, and the test that they work.

pub mod credentials;
mod credentials_file;
pub mod names;
pub(crate) mod place;
pub(crate) mod relocate;

use crate::Operator;
use credentials::{StoreOptions, gather, warn_if_they_end};
use holdfast_blocks::codec::formats::{Compression, Formats};
use holdfast_blocks::object;
use holdfast_blocks::object::folders::Folders;
use holdfast_blocks::object::options::{self, Purpose};
use holdfast_blocks::object::spelling;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::sync::Arc;

/// How long each step of the store's test is retried, unless the volume's settings say otherwise.
pub(crate) const PROOF_DEADLINE_MS: u64 = 10_000;

/// Where the objects of a volume are, as it was typed.
#[derive(Clone, Debug, Default)]
pub struct BucketOptions {
    /// Our name of the kind of store, or that of JuiceFS.
    pub kind: String,
    pub url: String,
    /// Objects in a directory are not synced to disk.
    pub no_sync: bool,
    pub store: StoreOptions,
}

impl BucketOptions {
    /// Settings and credentials of a store.
    ///
    /// # Errors
    /// Usage, if something is missing and there is no terminal to ask on.
    pub fn storage(&self, operator: &dyn Operator) -> Result<pb::Storage, ClientError> {
        self.storage_for(Purpose::Volume, operator)
    }

    /// The same for a store that may be no volume's.
    #[doc(hidden)]
    pub fn storage_for(&self, purpose: Purpose, operator: &dyn Operator) -> Result<pb::Storage, ClientError> {
        let kind = names::kind_of(&self.kind).unwrap_or(&self.kind).to_owned();
        let mut storage = pb::Storage { kind, url: self.url.clone(), ..Default::default() };
        if self.no_sync {
            if storage.kind != "file" {
                return Err(ClientError::Usage("--no-sync works only with --storage file".to_owned()));
            }
            storage.options.insert("no_sync".to_owned(), "true".to_owned());
        }
        gather(&mut storage, &self.store, operator)?;
        warn_if_they_end(&storage, operator);
        warn_of_options(&storage, purpose, operator);
        read_bucket(&mut storage, &self.kind, &self.store, operator)?;
        if purpose == Purpose::Volume {
            object::record_endpoint(&mut storage);
        }
        Ok(storage)
    }
}

pub(crate) fn warn_of_options(storage: &pb::Storage, purpose: Purpose, operator: &dyn Operator) {
    for warning in options::without_effect(storage, purpose) {
        operator.remark(&format!("warning: {warning}"));
    }
}

/// Brings the URL of a storage into the form that the cluster keeps, with the options that its host name implies.
/// `name`: the kind as it was typed.
///
/// # Errors
/// Usage: it is no URL of a bucket.
pub(crate) fn read_bucket(
    storage: &mut pb::Storage,
    name: &str,
    given: &StoreOptions,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    if let Some(remark) = read_bucket_quietly(storage, name, given)? {
        operator.remark(&remark);
    }
    Ok(())
}

/// The same. Returns a remark if the URL has become another one.
pub(crate) fn read_bucket_quietly(
    storage: &mut pb::Storage,
    name: &str,
    given: &StoreOptions,
) -> Result<Option<String>, ClientError> {
    let is_literal = spelling::is_marked(&storage.url);
    let typed = spelling::unmarked(&storage.url).to_owned();
    let bucket = names::bucket(name, &typed, storage.options.get("account").map(String::as_str));
    let bucket = bucket.map_err(|why| ClientError::Usage(format!("--bucket {typed}: {why}")))?;
    let is_given = |name: &str| given.options.iter().any(|option| option.split('=').next() == Some(name));
    if let Some(region) = bucket.region.filter(|_| given.region.is_none() && !is_given("region")) {
        storage.options.insert("region".to_owned(), region);
    }
    if bucket.is_in_host && !is_given("virtual_hosted") {
        storage.options.insert("virtual_hosted".to_owned(), "true".to_owned());
    }
    // A URL with a password is refused later, and never shown.
    let is_other = bucket.url != typed && !typed.contains('@');
    let remark = is_other.then(|| format!("--bucket {typed} is {} here", bucket.url));
    storage.url = bucket.url;
    storage.url = full_url(storage)?;
    if is_literal && let Some(folders) = Folders::of(storage) {
        storage.url = folders.literal.url;
    }
    Ok(remark)
}

/// The URL of a storage as the cluster keeps it.
///
/// # Errors
/// Usage: it is none.
pub fn full_url(storage: &pb::Storage) -> Result<String, ClientError> {
    let url = &storage.url;
    let is_on = |value: &String| matches!(value.as_str(), "true" | "1" | "yes");
    match storage.kind.as_str() {
        // Clients run in other directories, so the cluster needs the absolute path.
        "file" if !url.starts_with('/') && !url.contains("://") => std::path::absolute(url)
            .map(|absolute| absolute.to_string_lossy().into_owned())
            .map_err(|error| ClientError::Usage(format!("--bucket {url}: {error}"))),
        "s3" if storage.options.get("virtual_hosted").is_some_and(is_on) => object::with_bucket_in_host(url),
        _ => Ok(url.clone()),
    }
}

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

/// Puts, reads, lists and deletes an object where the volume's objects will be. Warns of a store that keeps what is
/// deleted, or deletes what is needed.
///
/// # Errors
/// The store fails at one of these steps.
pub async fn prove(settings: &pb::VolumeSettings, operator: &dyn Operator) -> Result<(), ClientError> {
    let mut storage = settings.storage.clone().unwrap_or_default();
    // A person waits for this test. The stored settings keep the usual deadline.
    storage.options.entry("retry_deadline_ms".to_owned()).or_insert_with(|| PROOF_DEADLINE_MS.to_string());
    let prefix = holdfast_blocks::keys::volume_prefix(settings);
    let store = object::open(&storage, &prefix, Arc::default())?;
    object::prove(&*store, settings.block_size).await?;
    store.read_bucket_settings().await;
    for warning in store.warnings() {
        operator.remark(&format!("warning: {warning}"));
    }
    Ok(())
}
