//! BlockStore: finds a block wherever it is. It asks the cache on disk, the stage in memory, the stage on disk, the
//! cache group and the bucket, in this order. An imported block has its source for a bucket. Checksums are not checked
//! here.

use crate::bucket::Bucket;
use crate::cache::disk::DiskCache;
use crate::codec::cipher::{self, Cipher, Kept};
use crate::error::BlockError;
use crate::group::{Group, Request, Verb};
use crate::imports::Imports;
use crate::keys::BlockName;
use crate::object::rates::Flow;
use crate::object::{Body, ObjectError, Priority, Store, cut};
use crate::staging::disk::DiskStage;
use crate::staging::memory::MemoryStage;
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_daemon::process::task;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone)]
pub struct BlockStore {
    pub bucket: Bucket,
    pub disk_cache: Option<Arc<DiskCache>>,
    /// Takes puts while their uploads keep up.
    pub memory_stage: Option<Arc<MemoryStage>>,
    /// Takes no puts from here, because it depends on the file whether a block may wait there.
    pub disk_stage: Option<Arc<DiskStage>>,
    /// Encrypts what is in the cache on disk.
    pub cipher: Option<Arc<Cipher>>,
    /// Only reads go there.
    pub imports: Arc<Imports>,
}

impl From<Bucket> for BlockStore {
    fn from(bucket: Bucket) -> BlockStore {
        let cipher = bucket.cipher().unwrap_or_default();
        let imports = Arc::new(Imports::new(bucket.rates.clone()));
        BlockStore { bucket, disk_cache: None, memory_stage: None, disk_stage: None, cipher, imports }
    }
}

impl From<Store> for BlockStore {
    fn from(objects: Store) -> BlockStore {
        Bucket::from(objects).into()
    }
}

impl BlockStore {
    /// Returns when the block is durable, or when the stage in memory has it.
    ///
    /// `extends`: whether the block lies behind the end of its file. None: it goes past the stage.
    pub async fn put(
        &self,
        name: BlockName,
        body: Body,
        extends: Option<bool>,
        flow: Option<&Flow>,
    ) -> Result<(), ObjectError> {
        let is_staged =
            self.memory_stage.as_ref().zip(extends).is_some_and(|(stage, extends)| stage.take_as(name, &body, extends));
        let stored =
            async { if is_staged { Ok(()) } else { self.bucket.put_patiently(name, body.clone(), flow).await } };
        tokio::join!(stored, self.share(name, &body)).0?;
        self.keep(name, body);
        Ok(())
    }

    pub fn join(&mut self, group: Arc<dyn Group>) {
        self.bucket.group = Some(group);
    }

    /// Whether a cache group keeps what is read, in place of the cache on disk.
    pub fn leaves_to_group(&self) -> bool {
        self.bucket.group.as_ref().is_some_and(|group| !group.config().keeps_copies || self.disk_cache.is_none())
    }

    /// As `Group::ask`.
    pub async fn ask_group(&self, verb: Verb, name: BlockName) -> Option<Bytes> {
        let group = self.bucket.group.as_ref()?;
        let shown = match self.imports.shown(name.slice_id) {
            Some(shown) => Some(shown?),
            None => None,
        };
        group.ask(Request { verb, name, shown }).await
    }

    /// Gives a new block to the cache group, if that is wanted.
    pub async fn share(&self, name: BlockName, body: &Body) {
        if self.bucket.group.as_ref().is_some_and(|group| group.config().fills) {
            self.ask_group(Verb::Put(cipher::for_disk(&self.cipher, name, body.clone())), name).await;
        }
    }

    /// As `Bucket::get`.
    pub async fn get(&self, name: BlockName, priority: Priority<'_>) -> Result<Bytes, BlockError> {
        if let Some(disk) = &self.disk_cache
            && let Some(bytes) = disk.get(name).await
        {
            return Ok(self.crypt(name, 0, bytes));
        }
        if let Some(bytes) = self.read_group(Verb::Get, name).await {
            self.disk_for_copies().inspect(|disk| disk.put(name, bytes.clone().into()));
            return Ok(self.crypt(name, 0, bytes));
        }
        self.fetch_and_keep(name, false, priority).await
    }

    /// Reads a block that came damaged once more, and not from a cache.
    pub(crate) async fn get_again(&self, name: BlockName) -> Result<Bytes, BlockError> {
        self.forget(name);
        tokio::join!(self.fetch_and_keep(name, true, Priority::Demand), self.ask_group(Verb::Forget, name)).0
    }

    /// As `Bucket::get_range`.
    pub async fn get_range(
        &self,
        name: BlockName,
        range: Range<u64>,
        priority: Priority<'_>,
    ) -> Result<Bytes, BlockError> {
        if let Some(disk) = &self.disk_cache
            && let Some(bytes) = disk.get_range(name, &range).await
        {
            return Ok(self.crypt(name, range.start, bytes));
        }
        if let Some(bytes) = self.read_group(Verb::GetRange(range.clone()), name).await {
            self.disk_for_copies().inspect(|disk| disk.put_range(name, &range, bytes.clone()));
            return Ok(self.crypt(name, range.start, bytes));
        }
        let bytes = self.patiently(name, &|| self.fetch_range(name, range.clone(), priority)).await?;
        if let Some(disk) = &self.disk_cache {
            disk.put_range(name, &range, self.crypt(name, range.start, bytes.clone()));
        }
        Ok(bytes)
    }

    /// Idempotent: a missing block is no error. The object is left to `gc` with the keys of a writer, and if it may
    /// belong to another writer.
    pub async fn delete(&self, name: BlockName) -> Result<(), ObjectError> {
        self.withdraw(name).await;
        if self.bucket.may_delete() && !self.bucket.is_contested(name) {
            self.bucket.delete(name).await
        } else {
            Ok(())
        }
    }

    /// As `Store::delete_all`.
    pub async fn delete_all(&self, names: &[BlockName]) -> Result<(), ObjectError> {
        self.withdraw_all(names).await;
        self.bucket.delete_all(names).await
    }

    /// The local half of `delete_all`, which needs no store.
    pub async fn withdraw_all(&self, names: &[BlockName]) {
        futures::future::join_all(names.iter().map(|name| self.withdraw(*name))).await;
    }

    /// As `Store::read_time`, of the slowest among the bucket, the sources and the cache group.
    pub fn read_time(&self, len: u64) -> Option<Duration> {
        let of_group = self.bucket.group.as_ref().and_then(|group| group.read_time());
        self.bucket.read_time(len).max(self.imports.read_time(len)).max(of_group)
    }

    /// As `Store::is_uploading`.
    pub fn is_uploading(&self) -> bool {
        self.bucket.objects().is_uploading()
    }

    /// For how long the transfer of one block has waited at most, also if others move.
    pub fn longest_block_wait(&self) -> std::time::Duration {
        self.bucket.longest_block_wait()
    }

    /// As `Store::stall`.
    pub fn stall(&self) -> Option<holdfast_common::wait::Wait> {
        self.bucket.objects().stall()
    }

    /// Whether the cache on disk has this range, as `get_range` takes it. Waits for that disk.
    pub async fn is_on_disk(&self, name: BlockName, range: Range<u64>) -> bool {
        let Some(disk) = self.disk_cache.clone() else { return false };
        task::spawn_blocking(move || disk.has(name, &range)).await.unwrap_or_default()
    }

    /// A range of a block from the cache on disk, if that can verify it alone by the checksum of the block.
    pub(crate) async fn get_pages(&self, name: BlockName, range: Range<u32>, block_crc32c: u32) -> Option<Bytes> {
        // Encrypted bytes have another checksum.
        self.disk_cache.as_ref().filter(|_| self.cipher.is_none())?.get_pages(name, range, block_crc32c).await
    }

    /// Fetches a block for the cache on disk, and does not leave it out if the disk is busy.
    pub async fn bring_to_disk(&self, name: BlockName) -> Result<(), BlockError> {
        if let Some(disk) = &self.disk_cache
            && disk.takes(name).await
        {
            let body = match self.read_group(Verb::Get, name).await {
                Some(bytes) => bytes.into(),
                None => cipher::for_disk(&self.cipher, name, self.fetch(name, false, Priority::Demand).await?.into()),
            };
            disk.put_patiently(name, body).await;
        }
        Ok(())
    }

    /// Drops a block from the cache on disk.
    pub fn forget(&self, name: BlockName) {
        self.disk_cache.iter().for_each(|disk| disk.remove(name));
    }

    /// Waits until the cache on disk has written and dropped what it was given.
    pub async fn catch_up(&self) -> Result<(), ObjectError> {
        match &self.disk_cache {
            Some(disk) if !disk.catch_up().await => {
                Err(ObjectError::unavailable("the disk of the cache does not answer"))
            }
            _ => Ok(()),
        }
    }

    /// A block on a stage of this machine is nearer, and no member could fetch it.
    fn read_group(&self, verb: Verb, name: BlockName) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            if self.bucket.group.is_none() || self.staged(name).await.is_some() {
                None
            } else {
                self.ask_group(verb, name).await
            }
        })
    }

    fn disk_for_copies(&self) -> Option<&DiskCache> {
        self.disk_cache.as_deref().filter(|_| !self.leaves_to_group())
    }

    async fn staged(&self, name: BlockName) -> Option<Bytes> {
        match self.memory_stage.as_ref().and_then(|stage| stage.get(name)) {
            Some(bytes) => Some(bytes),
            None => self.disk_stage.as_ref()?.get(name).await,
        }
    }

    fn fetch_range<'a>(
        &'a self,
        name: BlockName,
        range: Range<u64>,
        priority: Priority<'a>,
    ) -> BoxFuture<'a, Result<Bytes, BlockError>> {
        Box::pin(async move {
            if let Some(imported) = self.imports.get(name, range.clone(), priority).await {
                return imported;
            }
            match self.staged(name).await {
                // A copy, or a cached part would keep the memory of the whole block.
                Some(whole) => Ok(Bytes::copy_from_slice(&cut(&whole, range.start as usize..range.end as usize))),
                None => self.bucket.get_range(name, range, priority).await,
            }
        })
    }

    fn fetch<'a>(
        &'a self,
        name: BlockName,
        was_damaged: bool,
        priority: Priority<'a>,
    ) -> BoxFuture<'a, Result<Bytes, BlockError>> {
        Box::pin(async move {
            if let Some(imported) = self.imports.get(name, 0..name.len.into(), priority).await {
                return imported;
            }
            match self.staged(name).await {
                Some(bytes) => Ok(bytes),
                None => self.bucket.get_as(name, was_damaged, priority).await,
            }
        })
    }

    async fn fetch_and_keep(
        &self,
        name: BlockName,
        was_damaged: bool,
        priority: Priority<'_>,
    ) -> Result<Bytes, BlockError> {
        let bytes = self.patiently(name, &|| self.fetch(name, was_damaged, priority)).await?;
        self.keep(name, bytes.clone().into());
        Ok(bytes)
    }

    async fn patiently<'a>(
        &self,
        name: BlockName,
        read: &(dyn Fn() -> BoxFuture<'a, Result<Bytes, BlockError>> + Sync),
    ) -> Result<Bytes, BlockError> {
        self.bucket.read_patiently(name, read).await
    }

    /// Drops a block from this machine. An upload that has begun ends first, or it would bring the object back.
    async fn withdraw(&self, name: BlockName) {
        self.forget(name);
        if let Some(stage) = &self.memory_stage {
            stage.cancel(name).await;
        }
        if let Some(stage) = &self.disk_stage {
            stage.cancel(name).await;
        }
    }

    fn keep(&self, name: BlockName, body: Body) {
        if let Some(disk) = &self.disk_cache {
            disk.put(name, cipher::for_disk(&self.cipher, name, body));
        }
    }

    /// Bytes of a block as they are in the cache on disk, or the other way round.
    fn crypt(&self, name: BlockName, offset: u64, bytes: Bytes) -> Bytes {
        match &self.cipher {
            Some(cipher) => cipher.crypt(Kept::Cache, name.slice_id, name.index, offset, &bytes),
            None => bytes,
        }
    }
}
