//! MemoryStore, for tests: objects in memory, with all requests of a bucket.

use crate::object::interface::{Backend, NotDeleted, Object, Page, PageToken, Put, PutMode};
use crate::object::{Body, ObjectError, cut};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Debug, Default)]
pub struct MemoryStore(Mutex<BTreeMap<String, Bytes>>);

#[async_trait]
impl Backend for MemoryStore {
    async fn put(&self, key: &str, body: Body, mode: PutMode) -> Result<Put, ObjectError> {
        let mut objects = self.0.lock();
        if mode != PutMode::Replace && objects.contains_key(key) {
            return Ok(Put::Exists);
        }
        objects.insert(key.to_owned(), [body.bytes, body.tail].concat().into());
        Ok(Put::Stored)
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, ObjectError> {
        let whole = self.0.lock().get(key).cloned().ok_or_else(|| ObjectError::NotFound(key.to_owned()))?;
        Ok(match range {
            Some(range) => cut(&whole, range.start as usize..range.end as usize),
            None => whole,
        })
    }

    async fn head(&self, key: &str) -> Result<u64, ObjectError> {
        Ok(self.get(key, None).await?.len() as u64)
    }

    async fn list_page(&self, folder: &str, _: Option<&PageToken>) -> Result<Page, ObjectError> {
        let all = self.0.lock();
        let below = all.iter().filter(|(key, _)| std::path::Path::new(key).starts_with(folder));
        let objects =
            below.map(|(key, bytes)| Object { key: key.clone(), size: bytes.len() as u64, is_archived: false });
        Ok(Page { objects: objects.collect(), next: Vec::new() })
    }

    async fn delete(&self, keys: &[String]) -> Result<Option<NotDeleted>, ObjectError> {
        let mut objects = self.0.lock();
        for key in keys {
            objects.remove(key);
        }
        Ok(None)
    }

    async fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        let bytes = self.get(from, None).await?;
        self.put(to, bytes.into(), PutMode::Replace).await.map(drop)
    }

    async fn prepare(&self) -> Result<(), ObjectError> {
        Ok(())
    }
}
