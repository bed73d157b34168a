//! CachedStore: an object store behind a cache on local disks.

use super::cipher::{self, Cipher, Kept};
use super::disk_cache::DiskCache;
use crate::object::keys::BlockName;
use crate::object::{Body, ObjectError, ObjectStore};
use async_trait::async_trait;
use bytes::Bytes;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

pub struct CachedStore {
    store: Arc<dyn ObjectStore>,
    disk: Arc<DiskCache>,
    /// Encrypts what is on the disk.
    cipher: Option<Arc<Cipher>>,
}

impl fmt::Debug for CachedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CachedStore").field("store", &self.store).finish_non_exhaustive()
    }
}

impl CachedStore {
    pub fn new(store: Arc<dyn ObjectStore>, disk: Arc<DiskCache>, cipher: Option<Arc<Cipher>>) -> Arc<CachedStore> {
        Arc::new(CachedStore { store, disk, cipher })
    }

    /// Bytes of an object as they are on the disk, or the other way round.
    fn veil(&self, name: BlockName, offset: u64, bytes: Bytes) -> Bytes {
        match &self.cipher {
            Some(cipher) => cipher.veil(Kept::Cache, (name.slice_id, name.index), offset, &bytes),
            None => bytes,
        }
    }

    fn keep(&self, name: BlockName, body: Body) {
        self.disk.put(name, cipher::for_disk(&self.cipher, name, body));
    }
}

#[async_trait]
impl ObjectStore for CachedStore {
    async fn put_body(&self, key: &str, body: Body) -> Result<(), ObjectError> {
        self.store.put_body(key, body.clone()).await?;
        if let Some(name) = BlockName::parse(key) {
            self.keep(name, body);
        }
        Ok(())
    }

    async fn get(&self, key: &str) -> Result<Bytes, ObjectError> {
        let Some(name) = BlockName::parse(key) else { return self.store.get(key).await };
        if let Some(bytes) = self.disk.get(name).await {
            return Ok(self.veil(name, 0, bytes));
        }
        let bytes = self.store.get(key).await?;
        self.keep(name, bytes.clone().into());
        Ok(bytes)
    }

    async fn get_again(&self, key: &str) -> Result<Bytes, ObjectError> {
        self.forget(key);
        let bytes = self.store.get(key).await?;
        if let Some(name) = BlockName::parse(key) {
            self.keep(name, bytes.clone().into());
        }
        Ok(bytes)
    }

    fn disk_cache(&self) -> Option<&DiskCache> {
        Some(&self.disk)
    }

    fn is_near(&self, key: &str, range: Range<u64>) -> bool {
        BlockName::parse(key).is_some_and(|name| self.disk.has(name, &range))
    }

    async fn get_near(&self, key: &str, range: Range<u32>, block_crc32c: u32) -> Option<Bytes> {
        // Encrypted bytes have another checksum.
        let name = BlockName::parse(key).filter(|_| self.cipher.is_none())?;
        self.disk.get_pages(name, range, block_crc32c).await
    }

    fn forget(&self, key: &str) {
        BlockName::parse(key).into_iter().for_each(|name| self.disk.remove(name));
    }

    async fn bring_near(&self, key: &str) -> Result<(), ObjectError> {
        if let Some(name) = BlockName::parse(key)
            && self.disk.takes(name).await
        {
            let body = self.store.get(key).await?.into();
            self.disk.put_patiently(name, cipher::for_disk(&self.cipher, name, body)).await;
        }
        Ok(())
    }

    async fn catch_up(&self) -> Result<(), ObjectError> {
        let hangs = || ObjectError::Unavailable("the disk of the cache does not answer".to_owned());
        self.disk.catch_up().await.then_some(()).ok_or_else(hangs)
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        let Some(name) = BlockName::parse(key) else { return self.store.get_range(key, range).await };
        if let Some(bytes) = self.disk.get_range(name, &range).await {
            return Ok(self.veil(name, range.start, bytes));
        }
        let bytes = self.store.get_range(key, range.clone()).await?;
        self.disk.put_range(name, &range, self.veil(name, range.start, bytes.clone()));
        Ok(bytes)
    }

    async fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        self.store.copy(from, to).await
    }

    async fn head(&self, key: &str) -> Result<u64, ObjectError> {
        self.store.head(key).await
    }

    async fn delete(&self, key: &str) -> Result<(), ObjectError> {
        self.forget(key);
        self.store.delete(key).await
    }

    async fn delete_all(&self, keys: &[String]) -> Result<(), ObjectError> {
        keys.iter().for_each(|key| self.forget(key));
        self.store.delete_all(keys).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, ObjectError> {
        self.store.list(prefix).await
    }

    fn lists_patiently(&self) -> bool {
        self.store.lists_patiently()
    }

    fn is_uploading(&self) -> bool {
        self.store.is_uploading()
    }

    fn warnings(&self) -> Vec<String> {
        self.store.warnings()
    }
}
