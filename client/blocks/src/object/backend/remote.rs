//! A prefix of a bucket behind crate object_store (S3, GCS, Azure Blob, WebDAV). Errors are sorted into our kinds, and
//! no message of this file contains a credential.

use super::opened::Opened;
use crate::buffer::AlignedBuf;
use crate::object::http::batch::{Item, Undeleted};
use crate::object::http::bucket_warnings::RuleFolders;
use crate::object::http::cleaner::Cleaner;
use crate::object::http::{listing, proxy_check};
use crate::object::interface::{Backend, NotDeleted, Object, Page, PageToken, Put, PutMode};
use crate::object::policy::attempt::Attempt;
use crate::object::settings::Settings;
use crate::object::{BLOCKS_FOLDER, Body, Cause, ObjectError, sizes, spelling};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{TryFutureExt, TryStreamExt};
use holdfast_common::error::with_causes;
use object_store::path::Path;
use object_store::{Attribute, Attributes, GetOptions, GetRange, GetResult, ObjectStoreExt, PutOptions, PutPayload};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// Classes that bill each object for a month or more, and most of them for at least `BILLED_BYTES_MIN`.
const COLD_CLASSES: [&str; 7] = ["STANDARD_IA", "ONEZONE_IA", "GLACIER_IR", "NEARLINE", "COLDLINE", "Cool", "Cold"];
const BILLED_BYTES_MIN: usize = 128 << 10;

pub struct RemoteStore {
    opened: Opened,
    prefix: Path,
    storage_class: Option<String>,
    cleaner: Cleaner,
}

impl fmt::Debug for RemoteStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteStore").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

impl RemoteStore {
    /// The objects below `prefix`.
    pub fn open(mut opened: Opened, settings: &Settings<'_>, prefix: &str) -> Arc<dyn Backend> {
        let bucket_warnings = &settings.connector.bucket_warnings;
        let prefix = spelling::key_prefix(&settings.storage.url, &opened.path, prefix);
        let blocks = prefix.clone().join(BLOCKS_FOLDER);
        bucket_warnings.expect_volume(&prefix, &blocks);
        if let Some(reader) = opened.rules.take() {
            let top = spelling::key_prefix(&settings.storage.url, &opened.path, "");
            bucket_warnings.read_settings_with(reader, RuleFolders { top, blocks });
        }
        let storage_class = settings.get("storage_class").map(str::to_owned);
        Arc::new(RemoteStore { opened, prefix, storage_class, cleaner: settings.cleaner() })
    }

    /// Markers and the small parts of backups are short-lived, so a cold class would make them dearer.
    fn class_of(&self, key: &str, len: usize) -> Option<&String> {
        let is_minor = len < BILLED_BYTES_MIN && !key.starts_with(BLOCKS_FOLDER);
        let is_cold = |class: &str| COLD_CLASSES.iter().any(|cold| cold.eq_ignore_ascii_case(class));
        self.storage_class.as_ref().filter(|class| !(is_minor && is_cold(class)))
    }

    fn path(&self, key: &str) -> Path {
        key.split('/').filter(|part| !part.is_empty()).fold(self.prefix.clone(), |path, part| path.join(part))
    }

    /// The key of a path below the prefix.
    fn key(&self, path: &str) -> String {
        path.get(self.prefix.as_ref().len()..).unwrap_or("").trim_start_matches('/').to_owned()
    }

    async fn send_put(&self, key: &str, body: Body, mode: PutMode) -> object_store::Result<()> {
        let payload = PutPayload::from_iter([body.bytes, body.tail]);
        let mut attributes = Attributes::new();
        if let Some(name) = self.class_of(key, payload.content_length()) {
            attributes.insert(Attribute::StorageClass, name.clone().into());
        }
        let (bucket, mode) = match (mode, &self.opened.creating) {
            (PutMode::Replace, _) => (&self.opened.bucket, object_store::PutMode::Overwrite),
            (_, Some(creating)) => (creating, object_store::PutMode::Overwrite),
            (_, None) => (&self.opened.bucket, object_store::PutMode::Create),
        };
        let options = PutOptions { mode, attributes, ..Default::default() };
        bucket.put_opts(&self.path(key), payload, options).await.map(drop)
    }

    /// Fails with the store's own words if a put has failed its condition although the name is free. Google has the
    /// same status and code for a put that breaks a rule of the bucket. A reply to HEAD would lack the error code.
    async fn confirm_existence(&self, key: &str, refusal: ObjectError) -> Result<(), ObjectError> {
        match self.get(key, Some(0..1)).await {
            // Keys that may not list are denied a missing object.
            Err(error) if error.is(Cause::Missing) || error.is(Cause::Denied) => {
                Err(refusal.with_cause(Cause::Conflict))
            }
            Err(error) if error.is_outage() => Err(error),
            _ => Ok(()),
        }
    }

    fn put_error(&self, key: &str, error: &object_store::Error) -> ObjectError {
        match self.error(key, error) {
            // A put needs no object, so this 404 is about something else.
            failure if failure.is(Cause::Missing) => ObjectError::unavailable(self.cleaner.clean(&with_causes(error))),
            other => other,
        }
    }

    fn error(&self, key: &str, error: &object_store::Error) -> ObjectError {
        self.cleaner.error(key, error)
    }
}

/// The keys of the objects that a failed batch has left. None: the reply does not tell.
fn keys_left(undeleted: &Undeleted, keys: &[String], paths: &[Path]) -> Option<Vec<String>> {
    let position = |item: &Item| match item {
        Item::Path(named) => paths.iter().position(|path| path.as_ref() == named),
        Item::Position(position) => Some(*position),
        Item::Unknown => None,
    };
    undeleted.items.iter().map(|item| keys.get(position(item)?).cloned()).collect()
}

/// Reads the body of a reply.
pub(crate) async fn received(got: GetResult) -> object_store::Result<Bytes> {
    let attempt = Attempt::current();
    let size = got.range.end.saturating_sub(got.range.start).min(sizes::BLOCK_OBJECT_BYTES_MAX);
    let mut bytes = AlignedBuf::with_capacity(size as usize);
    let mut pieces = got.into_stream();
    while let Some(piece) = pieces.try_next().await? {
        attempt.progress.received(piece.len());
        bytes.extend(&piece, 2 * bytes.len());
    }
    Ok(bytes.freeze())
}

#[async_trait]
impl Backend for RemoteStore {
    async fn put(&self, key: &str, body: Body, mode: PutMode) -> Result<Put, ObjectError> {
        use object_store::Error::{AlreadyExists, NotImplemented};
        // Some servers create the folders above a new object by themselves, also in an empty mount point.
        self.check_folder().await?;
        let failure = match self.send_put(key, body, mode).await {
            Ok(()) => return Ok(Put::Stored),
            Err(error) if mode == PutMode::Replace => return Err(self.put_error(key, &error)),
            // WebDAV's 409 has passed through the crate, which has made the collections above.
            Err(error @ AlreadyExists { .. }) => self.error(key, &error).with_cause(Cause::Exists),
            Err(NotImplemented { .. }) => ObjectError::new(Cause::Unsupported, "a conditional PUT"),
            Err(error) => self.put_error(key, &error),
        };
        if !failure.is(Cause::Exists) {
            return Err(failure);
        }
        self.confirm_existence(key, failure).await.map(|()| Put::Exists)
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, ObjectError> {
        let is_whole = range.is_none();
        let options = GetOptions { range: range.map(GetRange::Bounded), ..Default::default() };
        let path = self.path(key);
        let request = || self.opened.bucket.get_opts(&path, options.clone()).map_err(|error| self.error(key, &error));
        let got = self.confirm_absence(request).await?;
        let size = got.meta.size;
        if is_whole && size > sizes::bytes_max(key) {
            return Err(ObjectError::refused(format!(
                "object {key} has {size} bytes, more than any object of Holdfast"
            )));
        }
        received(got).await.map_err(|error| self.error(key, &error))
    }

    async fn head(&self, key: &str) -> Result<u64, ObjectError> {
        let path = self.path(key);
        self.confirm_absence(|| self.size_at(&path, key)).await
    }

    async fn list_page(&self, folder: &str, token: Option<&PageToken>) -> Result<Page, ObjectError> {
        let token = token.and_then(|token| token.to_str());
        let Some(below) = &self.opened.listed_below else {
            return self.page_of_bucket(&self.path(folder), token).await;
        };
        let collection = match token {
            Some(path) => Path::parse(path).map_err(ObjectError::refused)?,
            None => self.path(folder),
        };
        self.page_of_collection(&collection, below.trim_matches('/')).await
    }

    async fn delete(&self, keys: &[String]) -> Result<Option<NotDeleted>, ObjectError> {
        let Opened { bucket, endpoint, .. } = &self.opened;
        let paths: Vec<Path> = keys.iter().map(|key| self.path(key)).collect();
        if let [path] = &paths[..] {
            return match self.confirm_absence(|| endpoint.delete(&**bucket, path)).await {
                Err(error) if !error.is(Cause::Missing) => Err(error),
                _ => Ok(None),
            };
        }
        let Err(undeleted) = endpoint.delete_batch(&paths).await else { return Ok(None) };
        match keys_left(&undeleted, keys, &paths) {
            Some(keys) => Ok(Some(NotDeleted { keys, error: undeleted.error })),
            None => Err(undeleted.error),
        }
    }

    async fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        let copied = self.opened.bucket.copy(&self.path(from), &self.path(to)).await;
        copied.map_err(|error| self.error(from, &error))
    }

    async fn prepare(&self) -> Result<(), ObjectError> {
        if self.is_webdav() {
            self.opened.endpoint.create_collection(&self.prefix).await?;
        }
        Ok(())
    }
}

impl RemoteStore {
    fn is_webdav(&self) -> bool {
        self.opened.listed_below.is_some()
    }

    /// A WebDAV server whose disk is away lacks all objects, and their folder too.
    async fn check_folder(&self) -> Result<(), ObjectError> {
        if self.is_webdav() && !self.opened.endpoint.has_collection(&self.prefix).await? {
            return Err(proxy_check::no_folder(self.prefix.as_ref()));
        }
        Ok(())
    }

    /// Sends a request. On WebDAV, something is missing only if the volume's folder is there, and the request then
    /// misses it again: the disk may have returned just after the first one.
    async fn confirm_absence<T, Fut>(&self, request: impl Fn() -> Fut) -> Result<T, ObjectError>
    where
        Fut: Future<Output = Result<T, ObjectError>>,
    {
        match request().await {
            Err(error) if error.is(Cause::Missing) && self.is_webdav() => self.check_folder().await?,
            answer => return answer,
        }
        request().await
    }

    async fn size_at(&self, path: &Path, key: &str) -> Result<u64, ObjectError> {
        let meta = self.opened.bucket.head(path).await.map_err(|error| self.error(key, &error))?;
        Ok(meta.size)
    }

    /// It has no markers of folders.
    async fn page_of_bucket(&self, folder: &Path, token: Option<&str>) -> Result<Page, ObjectError> {
        let prefix = spelling::with_slash(folder);
        let page = self.opened.endpoint.list_page(&prefix, token).await?;
        let mut objects = Vec::new();
        for entry in page.entries.into_iter().filter(|entry| !entry.key.ends_with(b"/")) {
            let path = String::from_utf8_lossy(&entry.key);
            let is_archived = entry.obstacle == Some(listing::ARCHIVED);
            let obstacle = entry.obstacle.filter(|_| !is_archived);
            if let Some(why) = obstacle.or((!path.starts_with(&prefix)).then_some("it is in another folder")) {
                return Err(ObjectError::refused(format!("the listing of {prefix:?} has {path:?}, but {why}")));
            }
            objects.push(Object { key: self.key(&path), size: entry.size, is_archived });
        }
        Ok(Page { objects, next: page.next.into_iter().map(PageToken::from).collect() })
    }

    /// One directory of WebDAV. Many servers refuse to list a whole tree, or list only its first level. Listed paths
    /// begin with `below`.
    async fn page_of_collection(&self, collection: &Path, below: &str) -> Result<Page, ObjectError> {
        let mut page = Page::default();
        let missing = || ObjectError::new(Cause::Missing, collection.as_ref());
        let request = || async { self.opened.endpoint.list_collection(collection).await?.ok_or_else(missing) };
        let listed = match self.confirm_absence(request).await {
            Err(error) if error.is(Cause::Missing) => return Ok(page),
            listed => listed?,
        };
        let depth = collection.parts().count() + 1;
        // A directory also lists itself, and a server may list more than one level.
        let is_child = |path: &Path| path.prefix_matches(collection) && path.parts().count() == depth;
        for entry in listed.entries {
            let path = str::from_utf8(&entry.key).ok().and_then(|key| key.trim_start_matches('/').strip_prefix(below));
            let Some(path) = path.and_then(|path| Path::parse(path).ok()).filter(is_child) else { continue };
            if entry.key.ends_with(b"/") {
                page.next.push(path.as_ref().into());
                continue;
            }
            let key = self.key(path.as_ref());
            let size = match entry.obstacle {
                None => entry.size,
                // The listing lacks the size.
                Some(_) => match self.size_at(&path, &key).await {
                    Err(failure) if failure.is(Cause::Missing) => continue,
                    size => size?,
                },
            };
            Attempt::current().progress.moved();
            page.objects.push(Object { key, size, is_archived: false });
        }
        Ok(page)
    }
}
