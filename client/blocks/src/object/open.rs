//! `open`: opens the object store that a volume's storage settings describe.
//!
//! `pb::Storage` has `kind`, `url`, and two maps. A setting is looked up in `secrets` first, then in `options`:
//! - `s3`: `s3://bucket[/path]` or `http(s)://endpoint/bucket[/path]`
//!   - secrets: access_key_id, secret_access_key, session_token
//!   - options: region (us-east-1), virtual_hosted (the host of the URL has the bucket's name), unsigned_payload,
//!     checksum (crc64nvme, sha256, none), encryption (AES256, aws:kms, aws:kms:dsse), kms (for aws:kms),
//!     disable_bulk_delete, skip_signature
//! - `gs`: `gs://bucket[/path]` or `http(s)://endpoint/bucket[/path]`
//!   - secrets: service_account_key (JSON)
//!   - options: service_account_path, skip_signature
//! - `azure`: `az://container[/path]` or `http(s)://endpoint[/account]/container[/path]`
//!   - secrets: account_key or secret_access_key, or sas_token
//!   - options: account or access_key_id, skip_signature
//! - `webdav`: `http(s)://host/path`
//!   - secrets: username, password (or access_key_id, secret_access_key)
//!   - options: atomic_puts
//! - `file`: `/directory` or `file:///directory`
//!   - options: no_sync
//!
//! Options for all kinds: `retry_deadline_ms` (30 000), `requests_max` (64), `verify_puts` (true for webdav),
//! `storage_class` (not for webdav and file) and `machine_credentials`; those of formats.rs. With an `http://` URL,
//! nothing is encrypted on its way. A new option gets a row in options.rs, or users are told that it has no effect.

use super::backend::kinds;
use super::backend::remote::RemoteStore;
use super::http::bucket_warnings::BucketWarnings;
use super::http::wire::Connector;
use super::policy::rates::Rates;
use super::policy::refusals::Refusals;
use super::rotation::Rotation;
use super::settings::{ATOMIC_PUTS, BucketUrl, Settings, bucket_url};
use super::store::Server;
use super::{LocalStore, Policy, RetryPolicy, Store};
use crate::codec::formats;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use url::Url;

/// Opens the plain objects below `prefix`, without any request. `Bucket` reads and writes blocks there.
///
/// # Errors
/// `Usage`, if a setting is wrong. The message says how to write it.
pub fn open(storage: &pb::Storage, prefix: &str, rates: Arc<Rates>) -> Result<Store, ClientError> {
    open_rotating(storage, prefix, rates, None)
}

/// The same, with a source of new credentials.
///
/// # Errors
/// As `open`.
pub fn open_rotating(
    storage: &pb::Storage,
    prefix: &str,
    rates: Arc<Rates>,
    rotation: Option<&Arc<Rotation>>,
) -> Result<Store, ClientError> {
    open_watched(storage, prefix, rates, rotation, Refusals::doubted()).map(|(store, _)| store)
}

/// The same, with what the store's replies will tell.
pub(super) fn open_watched(
    storage: &pb::Storage,
    prefix: &str,
    rates: Arc<Rates>,
    rotation: Option<&Arc<Rotation>>,
    refusals: Refusals,
) -> Result<(Store, Arc<BucketWarnings>), ClientError> {
    let (mut settings, requests_max) = settings_of(storage)?;
    settings.connector.refusals = Arc::new(refusals);
    let is_webdav = storage.kind == "webdav";
    let policy = Policy {
        retries: Some(settings.connector.policy),
        requests_max,
        rates,
        // WebDAV servers may report success for an object that they do not have.
        verifies_puts: settings.flag_or(formats::verify_name(storage), is_webdav)?,
        has_folder: is_webdav || storage.kind == "file",
        ..Policy::default()
    };
    if storage.kind == "file" {
        let backend = LocalStore::new(directory(&storage.url)?.join(prefix), !settings.flag("no_sync")?);
        return Ok((Store::new(Arc::new(backend), policy), Arc::default()));
    }
    let opened = kinds::open(&settings)?;
    // Some WebDAV servers write into the file itself. There the slower of two puts would cut a stored object short.
    let has_atomic_puts = !is_webdav || settings.flag(ATOMIC_PUTS)?;
    let policy = Policy { batch_max: opened.batch_max(), has_atomic_puts, ..policy };
    let backend = RemoteStore::open(opened, &settings, prefix);
    if let Some(rotation) = rotation {
        rotation.attach(backend.clone(), &settings, prefix);
    }
    let Connector { bucket_warnings, refusals, .. } = settings.connector;
    let server = Server { bucket_warnings: bucket_warnings.clone(), refusals, rotation: rotation.cloned() };
    Ok((Store::of_server(backend, policy, server), bucket_warnings))
}

/// The settings with their retries, and the number of requests in flight.
pub(super) fn settings_of(storage: &pb::Storage) -> Result<(Settings<'_>, usize), ClientError> {
    let mut settings = Settings { storage, connector: Connector::default() };
    if storage.sealed.contains_key(holdfast_proto::role_keys::WITHHELD) {
        let why = "the cluster has no keys of the store for this client's role: an administrator must run `holdfast \
                   keys set`, or for a replica `holdfast replica add --reader-credentials-file`";
        return Err(ClientError::Failed(why.into()));
    }
    if !storage.sealed.is_empty() {
        let why = "the metadata nodes cannot decrypt the store's credentials, because their key is missing: see \
                   `secrets-key` in docs/operate/credentials.md";
        return Err(ClientError::Failed(why.into()));
    }
    let policy = RetryPolicy {
        deadline: Duration::from_millis(settings.number("retry_deadline_ms", 30_000)?),
        ..RetryPolicy::default()
    };
    settings.connector.policy = policy;
    let requests_max = settings.number("requests_max", Policy::default().requests_max as u64)? as usize;
    Ok((settings, requests_max))
}

/// Puts the name of the bucket in front of the host, for stores that want it there: `https://endpoint/bucket/path`
/// becomes `https://bucket.endpoint/bucket/path`. The option `virtual_hosted` then leaves it out of the paths of
/// requests.
///
/// # Errors
/// `Usage`, if this is not a bucket's URL.
pub fn with_bucket_in_host(url: &str) -> Result<String, ClientError> {
    let BucketUrl { endpoint, bucket, .. } = bucket_url(url, "s3")?;
    let Some((scheme, host)) = endpoint.as_deref().and_then(|endpoint| endpoint.split_once("://")) else {
        return Ok(url.to_owned());
    };
    if host.starts_with(&format!("{bucket}.")) || has_a_bucket(host) {
        return Ok(url.to_owned());
    }
    Ok(url.replacen(&format!("{scheme}://"), &format!("{scheme}://{bucket}."), 1))
}

/// Whether a host name of Alibaba or Tencent has one part more than those of all buckets together.
pub(super) fn has_a_bucket(host: &str) -> bool {
    let host = host.strip_prefix("s3.").unwrap_or(host);
    let parts = host.split('.').count();
    (host.ends_with(".aliyuncs.com") && parts > 3) || (host.ends_with(".myqcloud.com") && parts > 4)
}

pub(super) fn directory(url: &str) -> Result<PathBuf, ClientError> {
    let path = match url.strip_prefix("file://") {
        Some(_) => Url::parse(url).ok().and_then(|url| url.to_file_path().ok()),
        None => Some(PathBuf::from(url)),
    };
    path.filter(|path| Path::is_absolute(path)).ok_or_else(|| {
        ClientError::Usage(format!("bucket {url:?} is not an absolute directory (/path or file:///path)"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn storage(kind: &str, url: &str, pairs: &[(&str, &str)]) -> pb::Storage {
        let secrets = pairs.iter().map(|(name, value)| ((*name).to_string(), (*value).to_string())).collect();
        pb::Storage { kind: kind.into(), url: url.into(), secrets, ..Default::default() }
    }

    #[test]
    fn every_kind_opens_without_asking_the_network() {
        let keys = [("access_key_id", "account"), ("secret_access_key", "c2VjcmV0")];
        for (kind, url) in [
            ("s3", "s3://bucket"),
            ("s3", "http://127.0.0.1:1/bucket/some/path"),
            ("azure", "az://container"),
            ("azure", "http://127.0.0.1:1/account/container"),
            ("webdav", "https://host/dav"),
            ("webdav", "https://host/~me/me@example.net"),
            ("file", "/some/dir"),
            ("file", "file:///some/dir"),
        ] {
            assert!(open(&storage(kind, url, &keys), "vol-00000000/", Arc::default()).is_ok(), "{kind} {url}");
        }
        let gs = storage("gs", "http://127.0.0.1:1/bucket", &[("skip_signature", "true")]);
        assert!(open(&gs, "vol-00000000/", Arc::default()).is_ok());
    }

    #[test]
    fn settings_that_cannot_be_meant_are_usage_errors() {
        for (kind, url, pairs) in [
            ("ftp", "ftp://x/y", &[][..]),
            ("s3", "bucket", &[]),
            ("s3", "http://host", &[]),
            ("s3", "https://user:pass@host/bucket", &[]),
            ("s3", "https://user:p/ss@host/bucket", &[]),
            ("azure", "az://container", &[]),
            ("webdav", "dav://host", &[]),
            ("file", "relative/dir", &[]),
            ("file", "/dir", &[("no_sync", "maybe")]),
            ("file", "/dir", &[("retry_deadline_ms", "soon")]),
            ("file", "/dir", &[("verify_puts", "perhaps")]),
            ("s3", "s3://bucket", &[("checksum", "md5")]),
        ] {
            let error = open(&storage(kind, url, pairs), "p/", Arc::default()).expect_err(kind);
            assert!(matches!(error, ClientError::Usage(_)), "{kind} {url}: {error}");
        }
    }

    #[test]
    fn a_bucket_goes_into_the_host_name_once() {
        let moved = |url: &str| with_bucket_in_host(url).expect("a bucket's URL");
        let there = "https://my-bucket.s3.oss-cn-hangzhou.aliyuncs.com/my-bucket/a";
        assert_eq!(moved("https://s3.oss-cn-hangzhou.aliyuncs.com/my-bucket/a"), there);
        assert_eq!((moved(there), moved("s3://my-bucket")), (there.to_owned(), "s3://my-bucket".to_owned()));
        assert!(moved("https://cos.ap-guangzhou.myqcloud.com/b-125").starts_with("https://b-125.cos.ap-guangzhou."));
        for there in ["https://b-125.cos.ap-guangzhou.myqcloud.com/a", "https://b.oss-cn-hangzhou.aliyuncs.com/a"] {
            assert_eq!(moved(there), there, "this host has a bucket");
        }
        assert!(with_bucket_in_host("https://s3.oss-cn-hangzhou.aliyuncs.com").is_err());
    }

    #[test]
    fn an_endpoint_keeps_its_port_and_leaves_the_rest_as_path() {
        let place = bucket_url("http://127.0.0.1:9000/bucket/a/b/", "s3").expect("place");
        assert_eq!(
            (place.endpoint.as_deref(), place.bucket.as_str(), place.path.as_str()),
            (Some("http://127.0.0.1:9000"), "bucket", "a/b")
        );
    }
}
