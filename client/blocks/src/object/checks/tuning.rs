//! Finds the options that make uploads to a store faster and no less safe. Whatever is in doubt stays as it is.
//!
//! - S3 over plain HTTP: a CRC replaces the SHA-256 of each body, unless only the SHA-256 makes the store refuse a body
//!   that was damaged on its way.
//! - WebDAV: puts are hedged if the server replaces files atomically. No experiment shows that, because a proxy that
//!   buffers bodies hides a server that writes in place. So only Apache's mod_dav_fs is recognised.

use crate::object::backend::kinds;
use crate::object::backend::remote::RemoteStore;
use crate::object::open::{open, settings_of};
use crate::object::settings::{ATOMIC_PUTS, Settings};
use crate::object::{Cause, ObjectError, Store, http};
use bytes::Bytes;
use holdfast_common::random;
use holdfast_proto::pb;
use reqwest::Method;
use std::sync::Arc;
use std::time::Duration;

/// Names and values of storage options.
pub type Options = &'static [(&'static str, &'static str)];

const UNSIGNED: Options = &[("unsigned_payload", "true"), ("checksum", "crc64nvme")];
const HEDGED: Options = &[(ATOMIC_PUTS, "true")];
const BODY: &[u8] = b"Does the store verify this body?";
/// Time for one request. A person waits.
const REQUEST_MAX: Duration = Duration::from_secs(10);
/// Among the values of the header DAV, if mod_dav_fs keeps the files.
const MOD_DAV_FS: &str = "<http://apache.org/dav/propset/fs/1>";

/// The options to add. None of them is set yet. May put and delete one object below `prefix`.
pub async fn probe(storage: &pb::Storage, prefix: &str) -> Options {
    let Ok((settings, _)) = settings_of(storage) else { return &[] };
    let are_unset = |options: Options| options.iter().all(|(name, _)| settings.get(name).is_none());
    let is_plain_http = settings.url().is_ok_and(|url| url.starts_with("http://"));
    let signs_bodies = is_plain_http && settings.flag("skip_signature") == Ok(false);
    match storage.kind.as_str() {
        "s3" if signs_bodies && are_unset(UNSIGNED) && is_crc_enough(storage, prefix).await => UNSIGNED,
        "webdav" if are_unset(HEDGED) && is_apache(&settings).await == Some(true) => HEDGED,
        _ => &[],
    }
}

/// The options of a storage that `probe` may have found. They do not hold for another store.
pub fn recorded(storage: &pb::Storage) -> Options {
    let is_set = |(name, value): &(&str, &str)| storage.options.get(*name).is_some_and(|set| set == value);
    [UNSIGNED, HEDGED].into_iter().find(|options| options.iter().all(is_set)).unwrap_or_default()
}

pub fn record(storage: &mut pb::Storage, options: Options) {
    storage.options.extend(options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
}

async fn is_crc_enough(signed: &pb::Storage, prefix: &str) -> bool {
    let Ok(store) = open(signed, prefix, Arc::default()) else { return false };
    let mut unsigned = signed.clone();
    record(&mut unsigned, UNSIGNED);
    let probe = Probe { prefix, key: format!("proof/{:016x}", random::number()) };
    let is_enough = probe.compare(signed, &unsigned).await;
    if let Err(error) = store.delete(&probe.key).await {
        tracing::warn!(key = probe.key, %error, "cannot delete a test object");
    }
    is_enough
}

/// The object with which a store's checks are tried.
struct Probe<'a> {
    prefix: &'a str,
    key: String,
}

/// What happens to a body after its request was signed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Transit {
    Intact,
    Damaged,
}

impl Probe<'_> {
    /// Whether the store takes unsigned bodies, and checks them at least as well as signed ones.
    async fn compare(&self, signed: &pb::Storage, unsigned: &pb::Storage) -> bool {
        if self.put(unsigned, Transit::Intact).await.is_err() {
            return false;
        }
        match self.put(unsigned, Transit::Damaged).await {
            Err(error) => error.is(Cause::DamagedBody),
            Ok(()) => self.put(signed, Transit::Damaged).await.is_ok(),
        }
    }

    /// One attempt.
    async fn put(&self, storage: &pb::Storage, transit: Transit) -> Result<(), ObjectError> {
        let (mut settings, _) = settings_of(storage).map_err(ObjectError::refused)?;
        settings.connector.damages_puts = transit == Transit::Damaged;
        let opened = kinds::open(&settings).map_err(ObjectError::refused)?;
        let store = Store::without_retries(RemoteStore::open(opened, &settings, self.prefix));
        let answer = tokio::time::timeout(REQUEST_MAX, store.put(&self.key, Bytes::from_static(BODY))).await;
        answer.map_err(|_| ObjectError::unavailable("no answer in time"))?
    }
}

/// From version 2.4 on, Apache writes a temporary file and renames it. None: the server does not tell.
async fn is_apache(settings: &Settings<'_>) -> Option<bool> {
    let client = http::builder(&kinds::webdav_options(settings).ok()?).ok()?.timeout(REQUEST_MAX).build().ok()?;
    let url = format!("{}/", settings.url().ok()?.trim_end_matches('/'));
    let reply = client.request(Method::OPTIONS, url).send().await.ok()?;
    let server = reply.headers().get("server")?.to_str().ok()?;
    let mut classes = reply.headers().get_all("dav").iter().filter_map(|value| value.to_str().ok());
    let is_recent = server == "Apache" || server.starts_with("Apache/2.4");
    Some(is_recent && classes.any(|class| class.contains(MOD_DAV_FS)))
}
