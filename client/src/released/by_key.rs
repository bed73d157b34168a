//! A `BlockStore` as the `ObjectStore` of version 0.2, which recognised blocks by their keys.

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_blocks::cache::disk::DiskCache;
use holdfast_blocks::codec::cipher::Cipher;
use holdfast_blocks::codec::formats::Formats;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_blocks::keys::BlockName;
use holdfast_blocks::object::{self, Body, ObjectError, ObjectStore};
use holdfast_blocks::staging::memory::MemoryStage;
use holdfast_blocks::{BlockError, BlockStore, Bucket, Flaw, Listed};
use holdfast_common::error::ClientError;
use holdfast_common::uploads::Uploads;
use holdfast_proto::{pb, slice_id};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

pub const NOT_UPLOADED: &str = "it is missing, and may still be on the disk of the mount that wrote it";

/// What is wrong with a block of this slice that the store does not have.
pub fn why_missing(slice_id: u64) -> &'static str {
    if slice_id::may_be_staged(slice_id) { NOT_UPLOADED } else { "it is missing" }
}

/// Opens the store of a volume, with the key that the environment names. `prefix` is the place of its objects.
///
/// # Errors
/// `Usage`, if a setting is wrong.
pub fn open(storage: &pb::Storage, prefix: &str) -> Result<Arc<dyn ObjectStore>, ClientError> {
    let objects = object::open(storage, prefix, Arc::default())?;
    let formats = Formats::of(storage).map_err(ClientError::Usage)?;
    Ok(Arc::new(ByKey(Bucket::new(objects, formats, Cipher::open(storage, &KeyFile::or_variable(None))).into())))
}

/// An object store behind a cache on disk.
pub struct CachedStore;

#[expect(clippy::new_ret_no_self)]
impl CachedStore {
    pub fn new(store: Arc<dyn ObjectStore>, disk: Arc<DiskCache>, cipher: Option<Arc<Cipher>>) -> Arc<dyn ObjectStore> {
        Arc::new(ByKey(BlockStore { disk_cache: Some(disk), cipher, ..store.into() }))
    }
}

/// An object store behind a stage in memory.
pub struct Stage;

#[expect(clippy::new_ret_no_self)]
impl Stage {
    pub fn new(store: Arc<dyn ObjectStore>, uploads: Uploads, uploads_max: usize) -> Arc<dyn ObjectStore> {
        let memory_stage = Some(MemoryStage::new(store.clone().into(), Arc::default(), uploads, uploads_max));
        Arc::new(ByKey(BlockStore { memory_stage, ..store.into() }))
    }
}

struct ByKey(BlockStore);

impl fmt::Debug for ByKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.objects().fmt(f)
    }
}

impl ByKey {
    fn objects(&self) -> &dyn ObjectStore {
        &**self.0.bucket.objects()
    }

    fn stored_key(&self, key: &str) -> String {
        BlockName::parse(key).map_or_else(|| key.to_owned(), |name| self.0.bucket.key(name))
    }
}

/// An object that does not decode came as no bytes.
fn untyped<T: Default>(error: BlockError) -> Result<T, ObjectError> {
    match error {
        BlockError::Flawed(name, Flaw::Missing | Flaw::NotUploaded) => Err(ObjectError::NotFound(name.key())),
        BlockError::Flawed(..) => Ok(T::default()),
        BlockError::Store(error) => Err(error),
    }
}

#[async_trait]
impl ObjectStore for ByKey {
    async fn put_body(&self, key: &str, body: Body) -> Result<(), ObjectError> {
        let Some(name) = BlockName::parse(key) else { return self.objects().put_body(key, body).await };
        let is_bare = self.0.disk_cache.is_none() && self.0.memory_stage.is_none();
        if is_bare { self.0.bucket.replace(name, body).await } else { self.0.put(name, body).await }
    }

    async fn put_block(&self, key: &str, body: Body) -> Result<bool, ObjectError> {
        let Some(name) = BlockName::parse(key) else { return self.objects().put_block(key, body).await };
        self.0.put(name, body).await.map(|()| true)
    }

    async fn get(&self, key: &str) -> Result<Bytes, ObjectError> {
        let Some(name) = BlockName::parse(key) else { return self.objects().get(key).await };
        self.0.get(name).await.or_else(untyped)
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        let Some(name) = BlockName::parse(key) else { return self.objects().get_range(key, range).await };
        self.0.get_range(name, range).await.or_else(untyped)
    }

    async fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        self.objects().copy(&self.stored_key(from), &self.stored_key(to)).await
    }

    async fn head(&self, key: &str) -> Result<u64, ObjectError> {
        let Some(name) = BlockName::parse(key) else { return self.objects().head(key).await };
        self.0.bucket.size(name).await.or_else(untyped)
    }

    async fn delete(&self, key: &str) -> Result<(), ObjectError> {
        let Some(name) = BlockName::parse(key) else { return self.objects().delete(key).await };
        self.0.delete(name).await
    }

    async fn delete_all(&self, keys: &[String]) -> Result<(), ObjectError> {
        match keys.iter().map(|key| BlockName::parse(key)).collect::<Option<Vec<_>>>() {
            Some(names) => self.0.delete_all(&names).await,
            None => self.objects().delete_all(&keys.iter().map(|key| self.stored_key(key)).collect::<Vec<_>>()).await,
        }
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, ObjectError> {
        let here = |(key, size)| match self.0.bucket.recognise(key, size) {
            Listed::Block(name, size) => (name.key(), size),
            Listed::Other(key, size) => (key, size),
        };
        Ok(self.objects().list(prefix).await?.into_iter().map(here).collect())
    }

    fn lists_patiently(&self) -> bool {
        self.objects().lists_patiently()
    }

    fn is_uploading(&self) -> bool {
        self.objects().is_uploading()
    }

    fn warnings(&self) -> Vec<String> {
        self.objects().warnings()
    }

    async fn prepare(&self) -> Result<(), ObjectError> {
        self.objects().prepare().await
    }
}
