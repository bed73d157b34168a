//! Stage: with `--writeback`, a put returns before the object is in the store. The metadata that names the object waits
//! for it (meta/ahead/uploads.rs). Until then, it is read from here.
//!
//! Others may ask for a directory at any time, and wait for its objects as well. So a put is taken only while uploads
//! keep up, and is as slow as without a stage otherwise.

use crate::meta::ahead::uploads::{MOVES_EVERY, Uploads};
use crate::object::rates::UPLOADS;
use crate::object::{Body, ObjectError, ObjectStore};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, Semaphore};

/// Most bytes that wait. Mostly the block cache has the same bytes.
const BYTES_MAX: usize = 128 << 20;
/// Uploads keep up if none takes longer.
const UPLOAD_MAX: Duration = Duration::from_millis(300);
/// Pause after the store has refused an object, or did not answer for long. Others may mend it.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Put {
    key: String,
    body: Body,
    since: Instant,
}

#[derive(Debug, Default)]
struct Table {
    /// By number.
    waiting: BTreeMap<u64, Put>,
    numbers: HashMap<String, u64>,
    bytes: usize,
}

impl Table {
    fn has_room(&self, len: usize, now: Instant) -> bool {
        let keeps_up = self.waiting.values().next().is_none_or(|put| now - put.since < UPLOAD_MAX);
        keeps_up && self.bytes + len <= BYTES_MAX && UPLOADS.delay(self.bytes as u64) < UPLOAD_MAX
    }

    fn body(&self, key: &str) -> Option<&Body> {
        self.waiting.get(self.numbers.get(key)?).map(|put| &put.body)
    }
}

#[derive(Debug)]
pub struct Stage {
    me: Weak<Stage>,
    store: Arc<dyn ObjectStore>,
    table: Mutex<Table>,
    uploads: Uploads,
    /// Limits parallel uploads.
    places: Semaphore,
    stored: Notify,
}

impl Stage {
    pub fn new(store: Arc<dyn ObjectStore>, uploads: Uploads, uploads_max: usize) -> Arc<Stage> {
        Arc::new_cyclic(|me| Stage {
            me: me.clone(),
            store,
            table: Mutex::default(),
            uploads,
            places: Semaphore::new(uploads_max.max(1)),
            stored: Notify::new(),
        })
    }

    /// False: there is no room.
    fn take(&self, key: &str, body: &Body) -> bool {
        let (now, mut table) = (Instant::now(), self.table.lock());
        let Some(me) = self.me.upgrade().filter(|_| table.has_room(body.len(), now)) else { return false };
        // Under the lock, so that what is stored is counted in order.
        let number = self.uploads.begin();
        table.bytes += body.len();
        table.numbers.insert(key.to_owned(), number);
        table.waiting.insert(number, Put { key: key.to_owned(), body: body.clone(), since: now });
        drop(table);
        tokio::spawn(async move { me.upload(number).await });
        true
    }

    async fn upload(&self, number: u64) {
        let Ok(_place) = self.places.acquire().await else { return };
        let Some((key, body)) = self.table.lock().waiting.get(&number).map(|put| (put.key.clone(), put.body.clone()))
        else {
            return;
        };
        while let Err(error) = self.put_watched(&key, body.clone()).await {
            tracing::error!(key, %error, "upload failed; what this mount has done since is kept and waits for it");
            tokio::time::sleep(PAUSE).await;
        }
        let mut table = self.table.lock();
        table.waiting.remove(&number);
        table.bytes -= body.len();
        if table.numbers.get(&key) == Some(&number) {
            table.numbers.remove(&key);
        }
        self.uploads.stored_before(table.waiting.keys().next().copied());
        drop(table);
        self.stored.notify_waiters();
    }

    /// The metadata that waits for this object is not given up while uploads move.
    async fn put_watched(&self, key: &str, body: Body) -> Result<(), ObjectError> {
        let mut put = self.store.put_body(key, body);
        loop {
            if let Ok(outcome) = tokio::time::timeout(MOVES_EVERY, &mut put).await {
                return outcome;
            }
            if self.store.is_uploading() {
                self.uploads.moved();
            }
        }
    }

    /// Waits until an object is not on its way any more.
    async fn uploaded(&self, key: &str) {
        loop {
            let mut stored = std::pin::pin!(self.stored.notified());
            // Registered first, so that no end of an upload is missed.
            stored.as_mut().enable();
            if !self.table.lock().numbers.contains_key(key) {
                return;
            }
            stored.await;
        }
    }

    fn waiting(&self, key: &str) -> Option<Bytes> {
        let table = self.table.lock();
        let Body { bytes, tail } = table.body(key)?;
        Some(if tail.is_empty() { bytes.clone() } else { [&bytes[..], tail].concat().into() })
    }
}

#[async_trait]
impl ObjectStore for Stage {
    async fn put_body(&self, key: &str, body: Body) -> Result<(), ObjectError> {
        if self.take(key, &body) { Ok(()) } else { self.store.put_body(key, body).await }
    }

    async fn get(&self, key: &str) -> Result<Bytes, ObjectError> {
        match self.waiting(key) {
            Some(bytes) => Ok(bytes),
            None => self.store.get(key).await,
        }
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        match self.waiting(key) {
            Some(bytes) => {
                let end = (range.end as usize).min(bytes.len());
                Ok(bytes.slice((range.start as usize).min(end)..end))
            }
            None => self.store.get_range(key, range).await,
        }
    }

    async fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        self.uploaded(from).await;
        self.store.copy(from, to).await
    }

    async fn head(&self, key: &str) -> Result<u64, ObjectError> {
        self.uploaded(key).await;
        self.store.head(key).await
    }

    async fn delete(&self, key: &str) -> Result<(), ObjectError> {
        self.uploaded(key).await;
        self.store.delete(key).await
    }

    async fn delete_all(&self, keys: &[String]) -> Result<(), ObjectError> {
        for key in keys {
            self.uploaded(key).await;
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::LocalStore;
    use crate::object::fault::FaultStore;
    use crate::object::retry::{RetryPolicy, RetryStore};

    async fn stage(name: &str) -> (Arc<Stage>, Arc<FaultStore>, Uploads) {
        let dir = std::env::temp_dir().join(format!("holdfast-stage-{name}-{}", std::process::id()));
        let store = Arc::new(FaultStore::new(Arc::new(LocalStore::new(dir, false))));
        store.prepare().await.expect("makes its directory");
        let uploads = Uploads::default();
        (Stage::new(store.clone(), uploads.clone(), 4), store, uploads)
    }

    #[tokio::test]
    async fn a_put_returns_first_and_metadata_waits_until_it_is_stored() {
        let (stage, store, uploads) = stage("first").await;
        store.set(|faults| faults.put_delay = Duration::from_millis(50));
        stage.put("a", Bytes::from_static(b"abc")).await.expect("takes it");
        let begun = uploads.begun();
        assert!(uploads.stored() < begun, "it is on its way");
        assert_eq!(stage.get("a").await.as_deref(), Ok(&b"abc"[..]));
        assert_eq!(stage.get_range("a", 1..9).await.as_deref(), Ok(&b"bc"[..]));
        uploads.reached(begun).await;
        assert_eq!(store.get("a").await.as_deref(), Ok(&b"abc"[..]));
        stage.delete("a").await.expect("deletes");
        assert!(stage.get("a").await.is_err());
    }

    #[tokio::test]
    async fn uploads_move_while_the_store_is_slow_and_not_while_it_fails() {
        for fails in [false, true] {
            let (_, store, uploads) = stage("moves").await;
            store.set(|faults| faults.put_delay = if fails { Duration::ZERO } else { 60 * MOVES_EVERY });
            store.set_puts_fail(fails);
            let stage = Stage::new(Arc::new(RetryStore::new(store, RetryPolicy::default(), 4)), uploads.clone(), 4);
            tokio::time::pause();
            stage.put("a", Bytes::from_static(b"a")).await.expect("takes it");
            tokio::time::sleep(3 * MOVES_EVERY).await;
            assert_eq!(uploads.are_moving(), !fails);
            tokio::time::resume();
        }
    }

    #[tokio::test]
    async fn while_the_store_is_slow_a_put_takes_as_long_as_the_store() {
        let (stage, store, uploads) = stage("slow").await;
        store.fail_next_puts(1);
        stage.put("a", Bytes::from_static(b"a")).await.expect("takes it");
        tokio::time::sleep(UPLOAD_MAX).await;
        let begun = uploads.begun();
        stage.put("b", Bytes::from_static(b"b")).await.expect("stores it");
        assert_eq!((uploads.begun(), store.get("b").await.as_deref()), (begun, Ok(&b"b"[..])));
        stage.delete("a").await.expect("waits for its upload");
        assert_eq!(uploads.stored(), begun);
    }
}
