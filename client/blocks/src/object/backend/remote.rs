//! A prefix of a bucket behind crate object_store (S3, GCS, Azure Blob, WebDAV). Errors are sorted into our kinds, and
//! no message of this file contains a credential.

use crate::buffer::AlignedBuf;
use crate::object::http::batch::{Item, Undeleted};
use crate::object::http::cleaner::Cleaner;
use crate::object::http::endpoint::Endpoint;
use crate::object::http::habits::Habits;
use crate::object::http::listing;
use crate::object::policy::attempt::Attempt;
use crate::object::policy::pending::delete_each;
use crate::object::policy::rates::Flow;
use crate::object::{BLOCKS_FOLDER, Body, Cause, ObjectError, ObjectStore, PendingDeletes, sizes, spelling};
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
/// Classes that bill each object for a month or more, and most of them for at least `BILLED_BYTES_MIN`.
const COLD_CLASSES: [&str; 7] = ["STANDARD_IA", "ONEZONE_IA", "GLACIER_IR", "NEARLINE", "COLDLINE", "Cool", "Cold"];
const BILLED_BYTES_MIN: usize = 128 << 10;
/// Parallel requests of one listing, if the store lists one directory at a time.
const LEVELS_MAX: usize = 8;

pub struct RemoteStore {
    bucket: Arc<dyn object_store::ObjectStore>,
    endpoint: Endpoint,
    /// Objects that one request deletes. None: each one needs a request of its own.
    batch_max: Option<usize>,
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

impl RemoteStore {
    pub fn new(bucket: Arc<dyn object_store::ObjectStore>, endpoint: Endpoint, prefix: Path, cleaner: Cleaner) -> Self {
        RemoteStore {
            bucket,
            endpoint,
            batch_max: None,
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

    /// Deletes many objects with one request, if that is allowed and the store can do it.
    pub fn with_batches(self, are_allowed: bool) -> Self {
        RemoteStore { batch_max: self.endpoint.batch_max().filter(|_| are_allowed), ..self }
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

/// The positions of the objects that a failed batch has left. None: the reply does not tell.
fn positions(undeleted: &Undeleted, paths: &[Path]) -> Option<BTreeSet<usize>> {
    let position = |item: &Item| match item {
        Item::Path(named) => paths.iter().position(|path| path.as_ref() == named),
        Item::Position(position) => Some(*position).filter(|position| *position < paths.len()),
        Item::Unknown => None,
    };
    undeleted.items.iter().map(position).collect()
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
        self.endpoint.delete(&*self.bucket, &self.path(key)).await
    }

    async fn delete_pending(&self, pending: &PendingDeletes) -> Result<(), ObjectError> {
        let Some(batch_max) = self.batch_max.filter(|_| self.bulk_refusals.load(Relaxed) < BULK_REFUSALS_MAX) else {
            return delete_each(self, pending).await;
        };
        let keys = pending.keys();
        let Err(error) = self.delete_batches(&keys, batch_max, pending).await else {
            self.bulk_refusals.store(0, Relaxed);
            return Ok(());
        };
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
        let listed = match &self.levels_below {
            Some(below) => self.list_levels(path, below).await?,
            None => self.list_pages(&path).await?,
        };
        let key = |path: String| path.get(self.prefix.as_ref().len()..).unwrap_or("").trim_start_matches('/').into();
        Ok(listed.into_iter().map(|(path, size)| (key(path), size)).collect())
    }
}

impl RemoteStore {
    /// Takes the keys that are gone out of `pending`. It ends at the first batch that fails.
    async fn delete_batches(
        &self,
        keys: &[String],
        batch_max: usize,
        pending: &PendingDeletes,
    ) -> Result<(), ObjectError> {
        for keys in keys.chunks(batch_max) {
            let paths: Vec<Path> = keys.iter().map(|key| self.path(key)).collect();
            let deleted = self.endpoint.delete_batch(&paths).await;
            let left =
                deleted.as_ref().map_or_else(|undeleted| positions(undeleted, &paths), |()| Some(BTreeSet::new()));
            for (position, key) in keys.iter().enumerate() {
                if left.as_ref().is_some_and(|left| !left.contains(&position)) {
                    pending.remove(key);
                }
            }
            deleted.map_err(|undeleted| undeleted.error)?;
        }
        Ok(())
    }

    /// All objects in a folder of a bucket, without the markers of folders.
    async fn list_pages(&self, folder: &Path) -> Result<Vec<(String, u64)>, ObjectError> {
        let prefix = spelling::with_slash(folder);
        let mut found = Vec::new();
        let mut token = None;
        loop {
            let page = self.endpoint.list_page(&prefix, token.as_deref()).await?;
            for entry in page.entries.into_iter().filter(|entry| !entry.key.ends_with(b"/")) {
                let key = String::from_utf8_lossy(&entry.key).into_owned();
                let obstacle = entry.obstacle.filter(|obstacle| *obstacle != listing::ARCHIVED);
                if let Some(why) = obstacle.or((!key.starts_with(&prefix)).then_some("it is in another folder")) {
                    return Err(ObjectError::refused(format!("the listing of {prefix:?} has {key:?}, but {why}")));
                }
                found.push((key, entry.size));
            }
            token = page.next;
            if token.is_none() {
                return Ok(found);
            }
        }
    }

    /// Lists a tree one directory at a time. Many servers refuse to list a whole tree, or list only its first level.
    /// Listed paths begin with `below`.
    async fn list_levels(&self, top: Path, below: &str) -> Result<Vec<(String, u64)>, ObjectError> {
        let (mut found, mut level) = (Vec::new(), vec![top]);
        while !level.is_empty() {
            let listings = std::mem::take(&mut level).into_iter().map(|directory| self.children(directory, below));
            let mut listings = futures::stream::iter(listings).buffer_unordered(LEVELS_MAX);
            while let Some(children) = listings.try_next().await? {
                for (path, size) in children {
                    match size {
                        Some(size) => found.push((path.to_string(), size)),
                        None => level.push(path),
                    }
                }
            }
        }
        Ok(found)
    }

    /// The objects in one directory with their sizes, and the directories in it.
    async fn children(&self, directory: Path, below: &str) -> Result<Vec<(Path, Option<u64>)>, ObjectError> {
        let Some(page) = self.endpoint.list_collection(&directory).await? else { return Ok(Vec::new()) };
        let (depth, mut children) = (directory.parts().count() + 1, Vec::new());
        for entry in page.entries {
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
