//! The connection of one machine to the object store: slow, and with outages.

use crate::cluster::SlowStore;
use bytes::Bytes;
use holdfast_blocks::object::{Body, ObjectError, ObjectStore};
use holdfast_common::wait::{Awaited, Wait};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

#[derive(Debug)]
pub struct Uplink {
    store: Arc<SlowStore>,
    put_time: Duration,
    /// The last outage.
    away: Mutex<Range<Instant>>,
    /// Each running put has a clone.
    puts: Arc<()>,
}

impl Uplink {
    pub fn new(store: Arc<SlowStore>, put_time: Duration) -> Uplink {
        Uplink { store, put_time, away: Mutex::new(Instant::now()..Instant::now()), puts: Arc::default() }
    }

    pub fn cut_for(&self, time: Duration) {
        let now = Instant::now();
        let mut away = self.away.lock();
        let start = if away.contains(&now) { away.start } else { now };
        *away = start..away.end.max(now + time);
    }

    /// For how long the current outage has lasted.
    fn outage(&self) -> Option<Duration> {
        let away = self.away.lock();
        away.contains(&Instant::now()).then(|| away.start.elapsed())
    }

    fn has_puts(&self) -> bool {
        Arc::strong_count(&self.puts) > 1
    }
}

#[async_trait::async_trait]
impl ObjectStore for Uplink {
    async fn put_body(&self, key: &str, body: Body) -> Result<(), ObjectError> {
        let _running = self.puts.clone();
        sleep(self.put_time).await;
        while self.outage().is_some() {
            let end = self.away.lock().end;
            sleep_until(end).await;
        }
        self.store.put_body(key, body).await
    }

    fn is_uploading(&self) -> bool {
        self.has_puts() && self.outage().is_none()
    }

    fn stall(&self) -> Option<Wait> {
        let time = self.outage().filter(|_| self.has_puts())?;
        Some(Wait { on: Awaited::Store, time, why: String::new() })
    }

    async fn get(&self, key: &str) -> Result<Bytes, ObjectError> {
        self.store.get(key).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        self.store.get_range(key, range).await
    }

    async fn head(&self, key: &str) -> Result<u64, ObjectError> {
        self.store.head(key).await
    }

    /// The tasks of a replaced server go on in the model, and must not delete what the next one commits.
    async fn delete(&self, _: &str) -> Result<(), ObjectError> {
        Ok(())
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, ObjectError> {
        self.store.list(prefix).await
    }
}
