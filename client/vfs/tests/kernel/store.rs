//! The object store of the models, and the connection of one machine to it: slow, and with outages.

use crate::dice;
use bytes::Bytes;
use holdfast_blocks::object::{
    Attempt, Backend, Body, MemoryStore, NotDeleted, ObjectError, Page, PageToken, Put, PutMode, Store,
};
use holdfast_blocks::{BlockStore, Bucket};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A slow put reports progress so often.
const PIECE_TIME: Duration = Duration::from_millis(100);

/// Some of its reads take longer than any timer of a mount.
#[derive(Debug)]
pub struct Uplink {
    objects: Arc<MemoryStore>,
    put_time: Duration,
    /// The end of the last outage.
    away_until: Mutex<Instant>,
    /// False: deletions have no effect.
    deletes: bool,
}

impl Uplink {
    pub fn quick(objects: Arc<MemoryStore>) -> Uplink {
        Uplink { deletes: true, ..Uplink::slow(objects, Duration::ZERO) }
    }

    /// It deletes nothing. The tasks of a replaced server go on in the model, and must not delete what the next one
    /// commits.
    pub fn slow(objects: Arc<MemoryStore>, put_time: Duration) -> Uplink {
        Uplink { objects, put_time, away_until: Mutex::new(Instant::now()), deletes: false }
    }

    /// As those of a mount, its transfers wait for the end of an outage.
    pub fn blocks(self: &Arc<Self>) -> BlockStore {
        let mut bucket = Bucket::from(Store::without_retries(self.clone()));
        bucket.outlast_outages();
        bucket.into()
    }

    /// Puts fail for so long.
    pub fn cut_for(&self, time: Duration) {
        let mut away_until = self.away_until.lock();
        *away_until = (*away_until).max(Instant::now() + time);
    }

    fn check_presence(&self) -> Result<(), ObjectError> {
        let is_away = Instant::now() < *self.away_until.lock();
        if is_away { Err(ObjectError::unavailable("the uplink is cut")) } else { Ok(()) }
    }
}

#[async_trait::async_trait]
impl Backend for Uplink {
    async fn put(&self, key: &str, body: Body, _: PutMode) -> Result<Put, ObjectError> {
        let end = Instant::now() + self.put_time;
        self.check_presence()?;
        while Instant::now() < end {
            sleep(PIECE_TIME).await;
            self.check_presence()?;
            Attempt::current().progress.moved();
        }
        dice::pause().await;
        self.objects.put(key, body, PutMode::Replace).await
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, ObjectError> {
        dice::sleep(if dice::one_in(12) { 400 } else { 3 }).await;
        self.objects.get(key, range).await
    }

    async fn head(&self, key: &str) -> Result<u64, ObjectError> {
        Ok(self.get(key, None).await?.len() as u64)
    }

    async fn delete(&self, keys: &[String]) -> Result<Option<NotDeleted>, ObjectError> {
        if self.deletes { self.objects.delete(keys).await } else { Ok(None) }
    }

    async fn list_page(&self, _: &str, _: Option<&PageToken>) -> Result<Page, ObjectError> {
        panic!("a mount lists no objects")
    }

    async fn copy(&self, _: &str, _: &str) -> Result<(), ObjectError> {
        panic!("a mount copies no objects within the store")
    }

    async fn prepare(&self) -> Result<(), ObjectError> {
        panic!("a mount creates no volume")
    }
}
