//! From what people type about a bucket to the settings with which it is reached.

pub mod credentials;
mod credentials_file;
mod endpoints;
pub mod key_exports;
pub mod legacy;
pub mod names;

use crate::Operator;
use credentials::{StoreOptions, gather, warn_if_they_end};
use holdfast_blocks::object::folders::Folders;
use holdfast_blocks::object::options::{self, Purpose};
use holdfast_blocks::object::{self, spelling};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;

/// Where the objects of a volume are, as it was typed.
#[derive(Clone, Debug, Default)]
pub struct BucketOptions {
    /// Our name of the kind of store, or that of JuiceFS. Empty: what the URL implies.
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
    pub fn storage_for(&self, purpose: Purpose, operator: &dyn Operator) -> Result<pb::Storage, ClientError> {
        let storage = self.storage_of_process(purpose, operator)?;
        warn_if_they_end(&storage, operator);
        Ok(storage)
    }

    /// The same for credentials that no cluster keeps.
    pub fn storage_of_process(&self, purpose: Purpose, operator: &dyn Operator) -> Result<pb::Storage, ClientError> {
        let name = match self.kind.as_str() {
            "" => names::infer(&self.url).map_err(ClientError::Usage)?,
            name => name.to_owned(),
        };
        let kind = names::kind_of(&name).unwrap_or(&name).to_owned();
        let mut storage = pb::Storage { kind, url: self.url.clone(), ..Default::default() };
        if self.no_sync {
            if storage.kind != "file" {
                return Err(ClientError::Usage("--no-sync works only with --storage file".to_owned()));
            }
            storage.options.insert("no_sync".to_owned(), "true".to_owned());
        }
        gather(&mut storage, &self.store, operator)?;
        warn_of_options(&storage, purpose, operator);
        read_bucket(&mut storage, &name, &self.store, operator)?;
        if purpose == Purpose::Volume {
            object::record_endpoint(&mut storage);
        }
        Ok(storage)
    }
}

pub fn warn_of_options(storage: &pb::Storage, purpose: Purpose, operator: &dyn Operator) {
    for warning in options::without_effect(storage, purpose) {
        operator.remark(&format!("warning: {warning}"));
    }
}

/// Brings the URL of a storage into the form that the cluster keeps, with the options that its host name implies.
/// `name`: the kind as it was typed.
///
/// # Errors
/// Usage: it is no URL of a bucket.
pub fn read_bucket(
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

/// The same. Returns a remark if the URL has become another one, or is ambiguous.
pub fn read_bucket_quietly(
    storage: &mut pb::Storage,
    name: &str,
    given: &StoreOptions,
) -> Result<Option<String>, ClientError> {
    let unsigned_len = spelling::unsigned(&storage.url).len();
    if storage.kind == "azure" && unsigned_len < storage.url.len() {
        storage.url.truncate(unsigned_len);
        read_bucket_quietly(storage, name, given)?;
        return Ok(Some("the token in --bucket is ignored: pass it as AZURE_STORAGE_SAS_TOKEN".to_owned()));
    }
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
    let remark =
        if is_other { Some(format!("--bucket {typed} is {} here", bucket.url)) } else { repeated_bucket(&typed) };
    storage.url = bucket.url;
    storage.url = full_url(storage)?;
    if is_literal && let Some(folders) = Folders::of(storage) {
        storage.url = folders.literal.url;
    }
    Ok(remark)
}

/// A note on `BUCKET.ENDPOINT/BUCKET`. That is the cluster's form of a bucket, but its writer may mean a folder.
fn repeated_bucket(typed: &str) -> Option<String> {
    let url = url::Url::parse(typed).ok()?;
    let (bucket, _) = endpoints::split(url.host_str()?)?;
    let mut parts = url.path_segments()?;
    let is_ambiguous = parts.next() == Some(bucket) && parts.next() != Some(bucket);
    is_ambiguous
        .then(|| format!("note: /{bucket} in --bucket is the bucket; a folder of that name is /{bucket}/{bucket}"))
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

/// The storage with the folder that has objects below `prefix`. Writes nothing.
///
/// # Errors
/// As `Folders::with_objects`.
pub(crate) async fn find_folder(storage: pb::Storage, prefix: &str) -> Result<pb::Storage, ClientError> {
    let Some(folders) = Folders::of(&storage) else { return Ok(storage) };
    let found = match folders.with_objects(prefix).await? {
        // The command will fail, and may name the volumes of this folder.
        None => folders.with_objects("").await.unwrap_or(Some(&folders.literal)),
        found => found,
    };
    Ok(found.cloned().unwrap_or(storage))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sas_token_in_the_url_is_neither_kept_nor_shown() {
        let url = "http://127.0.0.1:1/container/folder?sv=1&sig=secret".to_owned();
        let mut storage = pb::Storage { kind: "azure".into(), url, ..Default::default() };
        let remark = read_bucket_quietly(&mut storage, "azure", &StoreOptions::default()).expect("a bucket");
        assert_eq!(storage.url, "http://127.0.0.1:1/container/folder");
        assert!(remark.is_some_and(|remark| !remark.contains("secret")));
    }
}
