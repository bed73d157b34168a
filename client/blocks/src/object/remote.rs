//! A prefix of a bucket behind crate object_store (S3, GCS, Azure Blob, WebDAV). Errors are sorted into our kinds, and
//! no message of this file contains a credential.

use super::attempt::Attempt;
use super::batch::{Item, Undeleted};
use super::habits::{BLOCKS_FOLDER, Habits};
use super::pending::delete_each;
use super::rates::Flow;
use super::raw_page;
use super::{Body, Cause, DELETE_ALL_MAX, ObjectError, ObjectStore, PendingDeletes, listing, sizes, transport};
use crate::buffer::AlignedBuf;
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use holdfast_common::error::with_causes;
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, GetOptions, GetRange, GetResult, ObjectStoreExt, PutMode, PutOptions, PutPayload,
};
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// After so many refusals in a row, no request to delete several objects is sent any more: the store does not know it.
const BULK_REFUSALS_MAX: usize = 3;
/// Elements in which an error of S3 repeats the credentials of the request, also those that only the machine has.
const ECHOES: [&str; 7] = [
    "AWSAccessKeyId",
    "Token-0",
    "SignatureProvided",
    "StringToSign",
    "StringToSignBytes",
    "CanonicalRequest",
    "CanonicalRequestBytes",
];
/// Classes that bill each object for a month or more, and most of them for at least `BILLED_BYTES_MIN`.
const COLD_CLASSES: [&str; 7] = ["STANDARD_IA", "ONEZONE_IA", "GLACIER_IR", "NEARLINE", "COLDLINE", "Cool", "Cold"];
const BILLED_BYTES_MIN: usize = 128 << 10;
/// Parallel requests of one listing, if the store lists one directory at a time.
const LEVELS_MAX: usize = 8;

pub struct RemoteStore {
    bucket: Arc<dyn object_store::ObjectStore>,
    /// The same bucket, for requests that delete many objects.
    bulk: Option<Arc<dyn object_store::ObjectStore>>,
    bulk_refusals: AtomicUsize,
    /// As `Opened::creating`.
    creating: Option<Arc<dyn object_store::ObjectStore>>,
    prefix: Path,
    /// The store lists one directory at a time, and puts this one before each path. Without slashes at the ends.
    levels_below: Option<String>,
    storage_class: Option<String>,
    habits: Arc<Habits>,
    cleaner: Cleaner,
}

impl fmt::Debug for RemoteStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteStore").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

/// Removes secrets from messages, and the query part of URLs, which may have signatures and shared access keys.
#[derive(Clone, Default)]
pub struct Cleaner {
    secrets: Vec<String>,
}

impl Cleaner {
    pub fn new(secrets: impl Iterator<Item = String>) -> Self {
        Cleaner { secrets: secrets.filter(|secret| secret.len() >= 4).collect() }
    }

    pub fn clean(&self, message: &str) -> String {
        let mut hidden = self.secrets.iter().fold(message.to_string(), |text, secret| text.replace(secret, "***"));
        for element in ECHOES {
            let (open, close) = (format!("<{element}>"), format!("</{element}>"));
            while let Some(start) = hidden.find(&open) {
                let end = hidden[start..].find(&close).map_or(hidden.len(), |len| start + len + close.len());
                hidden.replace_range(start..end, "");
            }
        }
        let mut clean = String::with_capacity(hidden.len());
        for word in hidden.split_inclusive(char::is_whitespace) {
            match word.find("://").and_then(|_| word.find('?')) {
                Some(at) => {
                    clean.push_str(&word[..at]);
                    clean.push_str("?... ");
                }
                None => clean.push_str(word),
            }
        }
        clean.trim_end().to_string()
    }
}

impl RemoteStore {
    pub fn new(bucket: Arc<dyn object_store::ObjectStore>, prefix: Path, cleaner: Cleaner) -> Self {
        RemoteStore {
            bucket,
            bulk: None,
            creating: None,
            bulk_refusals: AtomicUsize::new(0),
            prefix,
            levels_below: None,
            storage_class: None,
            habits: Arc::default(),
            cleaner,
        }
    }

    pub fn with_creating(self, creating: Option<Arc<dyn object_store::ObjectStore>>) -> Self {
        RemoteStore { creating, ..self }
    }

    /// For a store that can delete many objects with one request.
    pub fn with_bulk(self, bulk: Option<Arc<dyn object_store::ObjectStore>>) -> Self {
        RemoteStore { bulk, ..self }
    }

    /// What the replies tell about the store goes here.
    pub fn with_habits(self, habits: Arc<Habits>) -> Self {
        RemoteStore { habits, ..self }
    }

    pub fn with_storage_class(self, name: Option<&str>) -> Self {
        RemoteStore { storage_class: name.map(str::to_owned), ..self }
    }

    /// For a store that lists one directory at a time. Its listings begin with `directory`, and its requests do not.
    pub fn listed_by_level(self, directory: &str) -> Self {
        RemoteStore { levels_below: Some(directory.trim_matches('/').to_owned()), ..self }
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

    async fn put_in_mode(&self, key: &str, body: Body, mode: PutMode) -> object_store::Result<()> {
        let payload = PutPayload::from_iter([body.bytes, body.tail]);
        let mut attributes = Attributes::new();
        if let Some(name) = self.class_of(key, payload.content_length()) {
            attributes.insert(Attribute::StorageClass, name.clone().into());
        }
        let (bucket, mode) = match (&self.creating, mode) {
            (Some(creating), PutMode::Create) => (creating, PutMode::Overwrite),
            (_, mode) => (&self.bucket, mode),
        };
        let options = PutOptions { mode, attributes, ..Default::default() };
        bucket.put_opts(&self.path(key), payload, options).await.map(drop)
    }

    /// Fails with the store's own words if a put has failed its condition although the name is free. Google has the
    /// same status and code for a put that breaks a rule of the bucket. A reply to HEAD would lack the error code.
    async fn confirm_existence(&self, key: &str, refusal: ObjectError) -> Result<(), ObjectError> {
        match self.get_range(key, 0..1).await {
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

impl Cleaner {
    /// An error of the crate as one of ours. `wire` has classified it, unless the crate had to see the reply.
    pub fn error(&self, key: &str, error: &object_store::Error) -> ObjectError {
        use object_store::Error;
        let classified = match error {
            Error::Generic { .. } | Error::JoinError { .. } => transport::classify(error),
            Error::NotFound { .. } => ObjectError::new(Cause::Missing, key),
            Error::AlreadyExists { .. } => ObjectError::new(Cause::Unexplained, with_causes(error)),
            Error::Precondition { .. } => ObjectError::new(Cause::Refused, with_causes(error)),
            _ => ObjectError::refused(with_causes(error)),
        };
        if classified.is(Cause::Missing) {
            return ObjectError::new(Cause::Missing, key);
        }
        classified.map_detail(|detail| self.clean(detail))
    }
}

/// Reads the body of a reply.
pub(super) async fn received(got: GetResult) -> object_store::Result<Bytes> {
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
impl ObjectStore for RemoteStore {
    async fn put_body(&self, key: &str, body: Body) -> Result<(), ObjectError> {
        self.put_in_mode(key, body, PutMode::Overwrite).await.map_err(|error| self.put_error(key, &error))
    }

    async fn put_new(&self, key: &str, body: Body) -> Result<bool, ObjectError> {
        use object_store::Error::{AlreadyExists, NotImplemented};
        let failure = match self.put_in_mode(key, body, PutMode::Create).await {
            Ok(()) => return Ok(true),
            // WebDAV's 409 has passed through the crate, which has made the collections above.
            Err(error @ AlreadyExists { .. }) => self.error(key, &error).with_cause(Cause::Exists),
            Err(NotImplemented { .. }) => ObjectError::new(Cause::Unsupported, "a conditional PUT"),
            Err(error) => self.put_error(key, &error),
        };
        if failure.is(Cause::Exists) {
            self.confirm_existence(key, failure).await.map(|()| false)
        } else {
            Err(failure)
        }
    }

    async fn put_block(&self, key: &str, body: Body, _flow: Option<&Flow>) -> Result<bool, ObjectError> {
        self.put_new(key, body).await
    }

    async fn get(&self, key: &str) -> Result<Bytes, ObjectError> {
        let got = self.bucket.get(&self.path(key)).await.map_err(|error| self.error(key, &error))?;
        if got.meta.size > sizes::bytes_max(key) {
            return Err(ObjectError::refused(format!(
                "object {key} has {} bytes, more than any object of Holdfast",
                got.meta.size
            )));
        }
        received(got).await.map_err(|error| self.error(key, &error))
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        let options = GetOptions { range: Some(GetRange::Bounded(range)), ..Default::default() };
        let got = self.bucket.get_opts(&self.path(key), options).await.map_err(|error| self.error(key, &error))?;
        received(got).await.map_err(|error| self.error(key, &error))
    }

    async fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        let copied = self.bucket.copy(&self.path(from), &self.path(to)).await;
        match copied.map_err(|error| self.error(from, &error)) {
            // Not every server can copy.
            Err(failure) if failure.is_refusal() => self.put(to, self.get(from).await?).await,
            other => other,
        }
    }

    async fn head(&self, key: &str) -> Result<u64, ObjectError> {
        let meta = self.bucket.head(&self.path(key)).await.map_err(|error| self.error(key, &error))?;
        Ok(meta.size)
    }

    async fn delete(&self, key: &str) -> Result<(), ObjectError> {
        match self.bucket.delete(&self.path(key)).await.map_err(|error| self.error(key, &error)) {
            Err(failure) if failure.is(Cause::Missing) => Ok(()),
            other => other,
        }
    }

    async fn delete_pending(&self, pending: &PendingDeletes) -> Result<(), ObjectError> {
        let Some(bulk) = self.bulk.as_ref().filter(|_| self.bulk_refusals.load(Relaxed) < BULK_REFUSALS_MAX) else {
            return delete_each(self, pending).await;
        };
        let keys = pending.keys();
        let Err(failure) = self.delete_at_once(bulk, &keys).await else {
            self.bulk_refusals.store(0, Relaxed);
            return Ok(());
        };
        if let Some(left) = self.left_of(&keys, &failure) {
            pending.narrow_to(left);
        }
        let error = self.error("", &failure);
        // A busy store must not get hundreds of requests instead of one.
        if error.is_busy() {
            return Err(error);
        }
        tracing::debug!(%error, "cannot delete many objects at once; trying one by one");
        let is_refused = error.is_refusal() && pending.count() == keys.len();
        delete_each(self, pending).await?;
        // The store deletes single objects, so it was not away.
        if is_refused {
            self.habits.notice_refused_bulk_delete();
            let is_definite = matches!(error.cause(), Some(Cause::Unsupported | Cause::Refused | Cause::Denied));
            self.bulk_refusals.fetch_add(is_definite.into(), Relaxed);
        }
        Ok(())
    }

    fn lists_patiently(&self) -> bool {
        true
    }

    fn warnings(&self) -> Vec<String> {
        self.habits.warnings()
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, ObjectError> {
        let path = self.path(prefix);
        let listed: Vec<(Path, u64)> = match &self.levels_below {
            Some(below) => self.list_levels(path, below).await?,
            None => {
                let listed = self.bucket.list(Some(&path)).map_ok(|meta| (meta.location, meta.size));
                listed.try_collect().await.map_err(|error| self.error(prefix, &error))?
            }
        };
        let key =
            |path: Path| path.as_ref().get(self.prefix.as_ref().len()..).unwrap_or("").trim_start_matches('/').into();
        Ok(listed.into_iter().map(|(path, size)| (key(path), size)).collect())
    }
}

impl RemoteStore {
    async fn delete_at_once(
        &self,
        bulk: &Arc<dyn object_store::ObjectStore>,
        keys: &[String],
    ) -> object_store::Result<()> {
        let paths: Vec<_> = keys.iter().map(|key| Ok(self.path(key))).collect();
        let mut deleted = bulk.delete_stream(futures::stream::iter(paths).boxed());
        while let Some(one) = deleted.next().await {
            match one {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// The keys that a failed batch has left. None: the reply does not tell.
    fn left_of(&self, keys: &[String], failure: &object_store::Error) -> Option<BTreeSet<String>> {
        // The crate may split more keys into several requests.
        let undeleted = transport::sources::<Undeleted>(failure).next().filter(|_| keys.len() <= DELETE_ALL_MAX)?;
        let paths: Vec<Path> = keys.iter().map(|key| self.path(key)).collect();
        let position = |item: &Item| match item {
            Item::Path(named) => paths.iter().position(|path| path.as_ref() == named),
            Item::Position(position) => Some(*position),
            Item::Unknown => None,
        };
        undeleted.items.iter().map(|item| keys.get(position(item)?).cloned()).collect()
    }

    /// Lists a tree one directory at a time. Many servers refuse to list a whole tree, or list only its first level.
    /// Listed paths begin with `below`.
    async fn list_levels(&self, top: Path, below: &str) -> Result<Vec<(Path, u64)>, ObjectError> {
        let (mut found, mut level) = (Vec::new(), vec![top]);
        while !level.is_empty() {
            let listings = std::mem::take(&mut level).into_iter().map(|directory| self.children(directory, below));
            let mut listings = futures::stream::iter(listings).buffer_unordered(LEVELS_MAX);
            while let Some(children) = listings.try_next().await? {
                for (path, size) in children {
                    match size {
                        Some(size) => found.push((path, size)),
                        None => level.push(path),
                    }
                }
            }
        }
        Ok(found)
    }

    /// The objects in one directory with their sizes, and the directories in it. The crate's own parser refuses many
    /// listings that RFC 4918 allows.
    async fn children(&self, directory: Path, below: &str) -> Result<Vec<(Path, Option<u64>)>, ObjectError> {
        let page = raw_page::take(self.bucket.list_with_delimiter(Some(&directory)).await);
        let Some(page) = page.map_err(|error| self.error(directory.as_ref(), &error))? else { return Ok(Vec::new()) };
        let unreadable = |why| ObjectError::refused(format!("the listing of {directory} cannot be read: {why}"));
        let (depth, mut children) = (directory.parts().count() + 1, Vec::new());
        for entry in listing::parse(&page).map_err(unreadable)?.entries {
            let key = str::from_utf8(&entry.key).ok().and_then(|key| key.trim_start_matches('/').strip_prefix(below));
            // A directory also lists itself, and a server may list more than one level.
            let is_child = |path: &Path| path.prefix_matches(&directory) && path.parts().count() == depth;
            let Some(path) = key.and_then(|key| Path::parse(key).ok()).filter(is_child) else { continue };
            let size = match entry.obstacle {
                _ if entry.key.ends_with(b"/") => None,
                None => Some(entry.size),
                // The listing lacks the size.
                Some(_) => match self.bucket.head(&path).await.map_err(|error| self.error(path.as_ref(), &error)) {
                    Err(failure) if failure.is(Cause::Missing) => continue,
                    found => Some(found?.size),
                },
            };
            children.push((path, size));
        }
        Ok(children)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_carry_neither_secrets_nor_query_strings() {
        let cleaner = Cleaner::new(["hunter22".to_string()].into_iter());
        let clean = cleaner.clean("put with hunter22 at https://h/c/b?sig=abc%2F failed");
        assert_eq!(clean, "put with *** at https://h/c/b?... failed");
    }

    #[test]
    fn causes_are_told_once_and_on_one_line() {
        let error = object_store::Error::Generic { store: "S3", source: "disk\n on fire".into() };
        assert_eq!(with_causes(&error), "Generic S3 error: disk on fire");
    }
}
