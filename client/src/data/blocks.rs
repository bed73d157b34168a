//! Reads stored blocks. Each block is fetched once, however many readers wait for it, and leaves here only with the
//! checksum that metadata has. Knows no files.

use super::read_plan::Block;
use crate::cache::{BlockCache, BlockId};
use crate::error::ClientError;
use crate::metrics::{CACHE_HITS, CACHE_MISSES};
use crate::object::sums::{self, crc32c};
use crate::object::{ObjectError, ObjectStore, keys};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

/// What is wrong with a block that may still come.
pub const NOT_UPLOADED: &str = "it is missing, and may still be on the disk of the mount that wrote it (--stage-size)";

/// What is wrong with a block of this slice that the store does not have.
pub fn why_missing(slice_id: u64) -> &'static str {
    if holdfast_proto::slice_id::may_be_staged(slice_id) { NOT_UPLOADED } else { "it is missing" }
}

type Fetch = Shared<BoxFuture<'static, Result<Bytes, ClientError>>>;

pub struct Blocks {
    pub store: Arc<dyn ObjectStore>,
    pub cache: Box<dyn BlockCache>,
    fetches: Mutex<HashMap<BlockId, Fetch>>,
}

impl Blocks {
    pub fn new(store: Arc<dyn ObjectStore>, cache: Box<dyn BlockCache>) -> Self {
        Blocks { store, cache, fetches: Mutex::default() }
    }

    /// Whether the whole block is here, or on its way.
    pub(super) fn has(&self, block: Block) -> bool {
        self.cache.get(block.id).is_some() || self.fetches.lock().contains_key(&block.id)
    }

    /// Whether the cache on disk has these whole parts of a block. Waits for that disk.
    pub(super) async fn is_near(&self, block: Block, parts: &Range<u32>) -> bool {
        let key = keys::block_key(block.id.slice_id, block.id.index, block.len);
        let (store, range) = (self.store.clone(), parts.start.into()..parts.end.into());
        tokio::task::spawn_blocking(move || store.is_near(&key, range)).await.unwrap_or_default()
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
        let task = tokio::spawn(async move {
            let result = blocks.read_verified(block).await;
            if let Ok(bytes) = &result {
                blocks.cache.insert(block.id, bytes.clone());
            }
            blocks.fetches.lock().remove(&block.id);
            result
        });
        let fetch = task
            .map(|joined| joined.unwrap_or_else(|error| Err(ClientError::Object(format!("read task: {error}")))))
            .boxed()
            .shared();
        fetches.insert(block.id, fetch.clone());
        fetch
    }

    /// Reads a damaged block a second time, because the transfer may have damaged it.
    async fn read_verified(&self, block: Block) -> Result<Bytes, ClientError> {
        let key = keys::block_key(block.id.slice_id, block.id.index, block.len);
        let mut wrong = match self.check(block, self.store.get(&key).await)? {
            Ok(bytes) => return Ok(bytes),
            Err(wrong) if wrong == NOT_UPLOADED => return Err(ClientError::Damaged(format!("block {key}: {wrong}"))),
            Err(wrong) => wrong,
        };
        tracing::warn!(key, wrong, "a block came damaged from the object store, reading it again");
        match self.check(block, self.store.get_again(&key).await)? {
            Ok(bytes) => return Ok(bytes),
            Err(again) => wrong = again,
        }
        Err(ClientError::Damaged(format!("block {key}: {wrong}")))
    }

    /// The inner error says what is wrong with the bytes.
    fn check(&self, block: Block, read: Result<Bytes, ObjectError>) -> Result<Result<Bytes, String>, ClientError> {
        let bytes = match read {
            Ok(bytes) => bytes,
            Err(ObjectError::NotFound(_)) => return Ok(Err(why_missing(block.id.slice_id).into())),
            Err(error) => return Err(ClientError::Object(error.to_string())),
        };
        if !sums::is_size(block.len, bytes.len() as u64) {
            return Ok(Err(format!("it has {} bytes instead of {}", bytes.len(), block.len)));
        }
        let bytes = bytes.slice(..block.len as usize);
        match block.crc32c.map(|wanted| (wanted, crc32c(&bytes))) {
            Some((wanted, found)) if found != wanted => {
                Ok(Err(format!("its checksum is {found:08x} instead of {wanted:08x}")))
            }
            _ => Ok(Ok(bytes)),
        }
    }
}
