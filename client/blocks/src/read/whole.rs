//! Reads whole blocks. Each block is fetched once, however many readers wait for it, and leaves here only with the
//! checksum that metadata has.

use super::Block;
use crate::cache::{BlockCache, BlockId};
use crate::object::Priority;
use crate::retries::{self, Retries};
use crate::{BlockError, BlockStore, Flaw};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use holdfast_common::error::ClientError;
use holdfast_common::memory;
use holdfast_common::metrics::{CACHE_HITS, CACHE_MISSES};
use holdfast_daemon::process::task;
use holdfast_proto::limits::BLOCK_BYTES_MAX;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Of the blocks that are on their way for readers.
const COMING_BYTES_MAX: usize = 128 << 20;

type Fetch = Shared<BoxFuture<'static, Result<Bytes, ClientError>>>;

pub struct Blocks {
    pub store: BlockStore,
    pub cache: Box<dyn BlockCache>,
    fetches: Mutex<HashMap<BlockId, Fetch>>,
    coming: Arc<Semaphore>,
}

impl Blocks {
    pub fn new(store: impl Into<BlockStore>, cache: Box<dyn BlockCache>) -> Self {
        let coming = Arc::new(Semaphore::new(memory::fitted_for_blocks(COMING_BYTES_MAX)));
        Blocks { store: store.into(), cache, fetches: Mutex::default(), coming }
    }

    /// Whether the whole block is here, or on its way.
    pub(super) fn has(&self, block: Block) -> bool {
        // In this order, because a fetch ends after its block is in the cache.
        let is_coming = self.fetches.lock().contains_key(&block.id);
        is_coming || self.cache.get(block.id).is_some()
    }

    /// A whole block, verified.
    ///
    /// # Errors
    /// `Damaged`: the block is missing or has other bytes. `Object`: the store did not answer.
    pub async fn get(self: &Arc<Self>, block: Block) -> Result<Bytes, ClientError> {
        if let Some(bytes) = self.cache.get(block.id)
            && bytes.len() == block.len as usize
        {
            metrics::counter!(CACHE_HITS).increment(1);
            return Ok(bytes);
        }
        metrics::counter!(CACHE_MISSES).increment(1);
        self.fetch(block).await
    }

    /// Joins a running fetch of the block, or starts one in a task of its own: a reader that gives up must not stop
    /// others.
    fn fetch(self: &Arc<Self>, block: Block) -> Fetch {
        let mut fetches = self.fetches.lock();
        if let Some(fetch) = fetches.get(&block.id) {
            return fetch.clone();
        }
        let blocks = self.clone();
        let retries = Retries::current();
        let task = task::spawn(async move {
            let read = retries.scope(blocks.read_verified(block).boxed());
            let result = retries::with_memory(blocks.coming.clone(), block.len.min(BLOCK_BYTES_MAX), read).await;
            if let Ok(bytes) = &result {
                blocks.cache.insert(block.id, bytes.clone());
            }
            blocks.fetches.lock().remove(&block.id);
            result
        });
        let fetch = task
            .map(|joined| joined.unwrap_or_else(|error| Err(ClientError::store(format!("read task: {error}")))))
            .boxed()
            .shared();
        fetches.insert(block.id, fetch.clone());
        fetch
    }

    /// Reads a damaged block a second time, because the transfer may have damaged it.
    async fn read_verified(&self, block: Block) -> Result<Bytes, ClientError> {
        let name = block.name();
        let check =
            |object: Bytes| Flaw::check(name, block.crc32c, &object).map_err(|flaw| BlockError::Flawed(name, flaw));
        match self.store.get(name, Priority::Demand).await.and_then(check) {
            Err(BlockError::Flawed(_, wrong))
                if !matches!(wrong, Flaw::NotUploaded | Flaw::Changed | Flaw::NoSource) =>
            {
                tracing::warn!(key = %name, %wrong, "a block came damaged from the object store, reading it again");
                Ok(self.store.get_again(name).await.and_then(check)?)
            }
            read => read.map_err(|error| self.store.imports.explain(error)),
        }
    }
}
