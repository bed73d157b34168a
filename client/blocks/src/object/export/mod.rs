//! The target of an export: a prefix of any store, whose keys are exactly the paths of files. Unlike the objects of a
//! volume, these are replaced, have any size, and lie among those of other people. So each one carries a `Mark`.
//!
//! A key that ends with a slash is a folder: a folder marker in a bucket, and a real directory elsewhere.

mod directory;
mod mark;
mod modes;
mod remote;
mod webdav;

pub use mark::{Fingerprint, Fingerprinter, Mark, Seal};

use super::backend::kinds;
use super::open::settings_of;
use super::permissions::Permissions;
use super::source::server::Server;
use super::source::{Entry, Listing};
use super::{ObjectError, place};
use crate::object::policy::refusals::Refusals;
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Larger objects are written in parts, of at least this many bytes.
pub const PART_BYTES: u64 = 8 << 20;

pub type Keys<'a> = BoxStream<'a, Result<String, ObjectError>>;

/// The bytes of a new object.
pub trait Content: Send + Sync + 'static {
    fn size(&self) -> u64;
    /// The permissions of each folder of its key, and then its own. Empty: it has none, and is private in a directory.
    fn way(&self) -> &[Permissions] {
        &[]
    }
    /// All bytes of the range. A failure is `Refused`, so that no request is repeated for it.
    fn read(&self, range: Range<u64>) -> BoxFuture<'_, Result<Bytes, ObjectError>>;
    /// The end of the hole at an offset, or the offset itself if it has data.
    fn hole_end(&self, offset: u64) -> BoxFuture<'_, u64> {
        Box::pin(std::future::ready(offset))
    }
}

impl Content for Bytes {
    fn size(&self) -> u64 {
        self.len() as u64
    }

    fn read(&self, range: Range<u64>) -> BoxFuture<'_, Result<Bytes, ObjectError>> {
        Box::pin(std::future::ready(Ok(self.slice(range.start as usize..range.end as usize))))
    }
}

/// An object or folder of the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    pub size: u64,
    /// None: no export of this volume has written it under this key, or somebody has changed it since.
    pub mark: Option<Mark>,
    /// As its metadata says. None: it has no such metadata.
    pub permissions: Option<Permissions>,
}

/// The same with the number of marks that it has, whether their seals fit or not.
type Inspected = Option<(Found, usize)>;

fn inspected(seal: &Seal, key: &str, size: u64, state: &str, text: &str) -> (Found, usize) {
    (Found { size, mark: seal.mark(key, state, text), permissions: None }, mark::marks_in(text).count())
}

#[async_trait]
pub trait Target: Send + Sync + 'static {
    /// Why this store cannot have such an object. The key is a path without control characters.
    fn objection(&self, key: &str, size: u64) -> Option<String>;
    /// The keys below a folder; "" is the top. A real directory comes after its contents. Keys that are no
    /// paths are left out.
    fn list<'a>(&'a self, folder: &str) -> Keys<'a>;
    async fn find(&self, key: &str) -> Result<Option<Found>, ObjectError>;
    /// `find`, with the number of marks that the object has, also of those that do not fit.
    async fn inspect(&self, key: &str) -> Result<Option<(Found, usize)>, ObjectError> {
        Ok(self.find(key).await?.map(|found| (found, 0)))
    }
    /// Makes or replaces an object, with the directories above it.
    async fn put(&self, key: &str, content: Arc<dyn Content>, mark: Mark) -> Result<(), ObjectError>;
    /// `way`: as in `Content::way`.
    async fn put_folder(&self, key: &str, way: &[Permissions]) -> Result<(), ObjectError>;
    /// Gives an existing file or folder these permissions, if the store can do that without writing it again.
    async fn set_permissions(&self, _key: &str, _wanted: Permissions) -> Result<(), ObjectError> {
        Ok(())
    }
    /// The permissions in the metadata of a new object. They change only if it is written again. None: this store has
    /// no such metadata. `way`: as in `Content::way`.
    fn fixed_permissions(&self, _key: &str, _way: &[Permissions]) -> Option<Permissions> {
        None
    }
    /// The permissions of the target's own directory. None: it has none.
    async fn top(&self) -> Result<Option<Permissions>, ObjectError> {
        Ok(None)
    }
    /// False: it is a directory that is not empty, and stays.
    async fn delete(&self, key: &str) -> Result<bool, ObjectError>;
    /// Whether an object has these bytes. A store that cannot `remark` does not look.
    async fn has(&self, _key: &str, _content: &dyn Content) -> Result<bool, ObjectError> {
        Ok(false)
    }
    /// Gives an object another mark, if the store can do that without writing it again.
    async fn remark(&self, _key: &str, _mark: Mark) -> Result<(), ObjectError> {
        Ok(())
    }
    /// False once the store has refused a mark.
    fn keeps_marks(&self) -> bool {
        true
    }
    /// Makes all changes durable.
    async fn sync(&self) -> Result<(), ObjectError> {
        Ok(())
    }
}

/// Bounds the bytes that wait for their upload.
#[derive(Clone, Debug)]
pub struct Buffers {
    kib: Arc<Semaphore>,
    bytes_max: u64,
}

impl Buffers {
    /// Has room for at least one part.
    pub fn new(bytes_max: u64) -> Buffers {
        let bytes_max = bytes_max.clamp(PART_BYTES, u64::from(u32::MAX));
        Buffers { kib: Arc::new(Semaphore::new(bytes_max.div_ceil(1024) as usize)), bytes_max }
    }

    /// Waits for room. It is free again when the result is dropped.
    pub async fn reserve(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        self.kib.clone().acquire_many_owned(bytes.min(self.bytes_max).div_ceil(1024) as u32).await.ok()
    }
}

/// Opens a target, without any request. `volume`: the uuid of the volume whose marks count.
///
/// # Errors
/// `Usage`, if a setting is wrong.
pub fn open(storage: &pb::Storage, volume: &[u8], buffers: Buffers) -> Result<Arc<dyn Target>, ClientError> {
    open_sealed(storage, Seal::new(volume), buffers)
}

/// The same for the volume that has this seal.
pub fn open_sealed(storage: &pb::Storage, seal: Seal, buffers: Buffers) -> Result<Arc<dyn Target>, ClientError> {
    open_with(storage, seal, buffers, Refusals::doubted())
}

pub(super) fn open_with(
    storage: &pb::Storage,
    seal: Seal,
    buffers: Buffers,
    refusals: Refusals,
) -> Result<Arc<dyn Target>, ClientError> {
    let mut storage = storage.clone();
    if storage.kind == "webdav" {
        // Its client would keep an empty name at the end of the URL.
        storage.url = storage.url.trim().trim_end_matches('/').to_owned();
    }
    let (mut settings, _) = settings_of(&storage)?;
    settings.connector.refusals = Arc::new(refusals);
    if storage.kind == "file" {
        let top = place::directory(&storage.url)?;
        return Ok(Arc::new(directory::Directory::new(top, !settings.flag("no_sync")?, seal)));
    }
    let lister = Server::new(kinds::open(&settings)?, settings.cleaner());
    Ok(match storage.kind.as_str() {
        "webdav" => Arc::new(webdav::Webdav::new(&settings, lister, seal)?),
        _ => Arc::new(remote::Remote::new(&settings, lister, seal, buffers)?),
    })
}

/// An object of `size` bytes in ranges of `step`.
fn ranges(size: u64, step: u64) -> impl Iterator<Item = Range<u64>> + Send {
    (0..size.div_ceil(step)).map(move |number| number * step..size.min((number + 1) * step))
}

/// The folders above a key, from the top ("") down. A folder's key is the last of them.
fn folders(key: &str) -> impl Iterator<Item = &str> {
    std::iter::once("").chain(key.match_indices('/').map(|(at, _)| &key[..=at]))
}

fn keys(listing: Listing<'_>) -> Keys<'_> {
    let pages = stream::try_unfold(listing, move |mut listing| async move {
        let page = listing.page().await?;
        Ok::<_, ObjectError>(page.map(|page| (stream::iter(paths(page)).map(Ok), listing)))
    });
    pages.try_flatten().boxed()
}

/// The keys of a listing that an export could have written.
fn paths(entries: Vec<Entry>) -> Vec<String> {
    let is_name = |name: &str| !matches!(name, "" | "." | "..") && !name.contains(|c: char| c.is_ascii_control());
    let keys = entries.into_iter().filter_map(|entry| String::from_utf8(entry.key.into()).ok());
    keys.filter(|key| key.strip_suffix('/').unwrap_or(key).split('/').all(is_name)).collect()
}

/// By the suffix of a key, as other tools choose it.
fn content_type(key: &str) -> &'static str {
    let by_suffix = || mime_guess::from_path(key).first_raw().unwrap_or("application/octet-stream");
    if key.ends_with('/') { "application/x-directory" } else { by_suffix() }
}

fn too_long(key: &str, bytes_max: usize) -> Option<String> {
    (key.len() > bytes_max).then(|| format!("its key is too long: the target has room for {bytes_max} bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_cover_an_object_exactly() {
        assert_eq!(ranges(0, 4).count(), 0);
        assert_eq!(ranges(8, 4).collect::<Vec<_>>(), [0..4, 4..8]);
        assert_eq!(ranges(9, 4).last(), Some(8..9));
    }

    #[tokio::test]
    async fn a_directory_is_listed_after_its_contents() {
        let top = tempfile::tempdir().expect("a directory");
        std::fs::create_dir_all(top.path().join("a/b/empty")).expect("makes");
        let list = |folder| keys(Listing::of_directory(top.path(), folder)).try_collect::<Vec<_>>();
        assert_eq!(list("").await.expect("lists"), ["a/b/empty/", "a/b/", "a/"]);
        assert!(list("absent/").await.expect("lists").is_empty());
        assert_eq!(folders("a/empty/").collect::<Vec<_>>(), ["", "a/", "a/empty/"]);
    }
}
