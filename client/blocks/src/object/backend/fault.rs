//! FaultStore, for tests: a store that fails on demand, and counts the requests that it gets. It can inject errors,
//! delays, wrong bytes, short bodies and missing objects.

use crate::object::interface::{Backend, NotDeleted, Page, PageToken, Put, PutMode};
use crate::object::{Body, ObjectError};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

/// Number of operations of each kind, including failed ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub puts: u64,
    pub gets: u64,
    pub deletes: u64,
    /// Maximum number of bytes that were in puts at the same time.
    pub put_bytes_peak: u64,
}

/// The faults to inject. Probabilities are in percent, and drawn from a seeded generator.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    pub puts_fail: bool,
    pub puts_fail_next: u32,
    pub puts_refused_next: u32,
    /// This many puts fail as busy, and ask for this pause.
    pub puts_busy: (u32, Duration),
    pub put_fail_percent: u32,
    /// Puts that report success, but store nothing.
    pub put_lost_next: u32,
    /// Puts that report success, but store half of the body.
    pub put_short_next: u32,
    /// A put of an existing object is refused.
    pub overwrites_refused: bool,
    /// A put of more bytes is refused.
    pub put_bytes_max: Option<usize>,
    pub gets_fail: bool,
    pub get_fail_percent: u32,
    pub get_wrong_next: u32,
    pub get_short_next: u32,
    pub gets_wrong: bool,
    pub gets_missing: bool,
    pub deletes_fail: bool,
    pub put_delay: Duration,
    pub get_delay: Duration,
    pub list_delay: Duration,
    /// For each object of a request, as on hard disks.
    pub delete_delay: Duration,
}

#[derive(Debug)]
pub struct FaultStore {
    inner: Arc<dyn Backend>,
    faults: Mutex<Faults>,
    counts: Mutex<Counts>,
    put_bytes: AtomicU64,
    random: AtomicU64,
}

impl FaultStore {
    pub fn new(inner: Arc<dyn Backend>) -> Self {
        FaultStore {
            inner,
            faults: Mutex::default(),
            counts: Mutex::default(),
            put_bytes: AtomicU64::new(0),
            random: AtomicU64::new(0x9e37_79b9_7f4a_7c15),
        }
    }

    /// Changes the faults.
    pub fn set(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.faults.lock());
    }

    pub fn set_puts_fail(&self, fail: bool) {
        self.set(|faults| faults.puts_fail = fail);
    }

    pub fn fail_next_puts(&self, count: u32) {
        self.set(|faults| faults.puts_fail_next = count);
    }

    pub fn counts(&self) -> Counts {
        *self.counts.lock()
    }

    /// xorshift: with one thread, every run has the same faults.
    fn hits(&self, percent: u32) -> bool {
        let next = |mut x: u64| {
            x ^= x << 13;
            x ^= x >> 7;
            x ^ (x << 17)
        };
        percent > 0 && self.random.try_update(SeqCst, SeqCst, |x| Some(next(x))).unwrap_or(0) % 100 < u64::from(percent)
    }

    fn put_failure(&self) -> Option<ObjectError> {
        let failed = || Some(ObjectError::unavailable("injected: put"));
        let percent = {
            let mut faults = self.faults.lock();
            if let (count @ 1.., retry_after) = faults.puts_busy {
                faults.puts_busy.0 = count - 1;
                return Some(ObjectError::busy("injected: busy", retry_after));
            }
            if faults.puts_refused_next > 0 {
                faults.puts_refused_next -= 1;
                return Some(ObjectError::refused("injected: refused"));
            }
            if faults.puts_fail_next > 0 {
                faults.puts_fail_next -= 1;
                return failed();
            }
            if faults.puts_fail {
                return failed();
            }
            faults.put_fail_percent
        };
        if self.hits(percent) { failed() } else { None }
    }

    /// The part of a body that is stored. None: nothing.
    fn mangle_put(&self, body: Body) -> Option<Body> {
        let mut faults = self.faults.lock();
        if faults.put_lost_next > 0 {
            faults.put_lost_next -= 1;
            return None;
        }
        if faults.put_short_next > 0 {
            faults.put_short_next -= 1;
            return Some(body.bytes.slice(..body.bytes.len() / 2).into());
        }
        Some(body)
    }

    fn spoil(&self, key: &str, body: Bytes) -> Result<Bytes, ObjectError> {
        let mut faults = self.faults.lock();
        if faults.gets_missing {
            return Err(ObjectError::NotFound(key.to_string()));
        }
        if faults.gets_wrong || faults.get_wrong_next > 0 {
            faults.get_wrong_next = faults.get_wrong_next.saturating_sub(1);
            let mut wrong = body.to_vec();
            if let Some(byte) = wrong.first_mut() {
                *byte ^= 0x40;
            }
            return Ok(wrong.into());
        }
        if faults.get_short_next > 0 {
            faults.get_short_next -= 1;
            return Ok(body.slice(..body.len() / 2));
        }
        Ok(body)
    }

    async fn before_get(&self) -> Result<(), ObjectError> {
        self.counts.lock().gets += 1;
        let (fails, percent, delay) = {
            let faults = self.faults.lock();
            (faults.gets_fail, faults.get_fail_percent, faults.get_delay)
        };
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        if fails || self.hits(percent) {
            return Err(ObjectError::unavailable("injected: get"));
        }
        Ok(())
    }
}

#[async_trait]
impl Backend for FaultStore {
    async fn put(&self, key: &str, body: Body, mode: PutMode) -> Result<Put, ObjectError> {
        let len = body.len() as u64;
        let now = self.put_bytes.fetch_add(len, SeqCst) + len;
        {
            let mut counts = self.counts.lock();
            counts.puts += 1;
            counts.put_bytes_peak = counts.put_bytes_peak.max(now);
        }
        let delay = self.faults.lock().put_delay;
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let refuses = self.faults.lock().overwrites_refused && self.inner.head(key).await.is_ok();
        let refuses = refuses || self.faults.lock().put_bytes_max.is_some_and(|most| len > most as u64);
        let result = match self.put_failure() {
            _ if refuses => Err(ObjectError::refused("injected: refused")),
            Some(error) => Err(error),
            None => match self.mangle_put(body) {
                Some(body) => self.inner.put(key, body, mode).await,
                None => Ok(Put::Stored),
            },
        };
        self.put_bytes.fetch_sub(len, SeqCst);
        result
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, ObjectError> {
        self.before_get().await?;
        self.spoil(key, self.inner.get(key, range).await?)
    }

    async fn head(&self, key: &str) -> Result<u64, ObjectError> {
        self.inner.head(key).await
    }

    async fn delete(&self, keys: &[String]) -> Result<Option<NotDeleted>, ObjectError> {
        self.counts.lock().deletes += 1;
        if self.faults.lock().deletes_fail {
            return Err(ObjectError::unavailable("injected: delete"));
        }
        let delay = self.faults.lock().delete_delay;
        if !delay.is_zero() {
            tokio::time::sleep(delay * keys.len() as u32).await;
        }
        self.inner.delete(keys).await
    }

    async fn list_page(&self, folder: &str, token: Option<&PageToken>) -> Result<Page, ObjectError> {
        let delay = self.faults.lock().list_delay;
        tokio::time::sleep(delay).await;
        self.inner.list_page(folder, token).await
    }

    async fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        self.inner.copy(from, to).await
    }

    async fn prepare(&self) -> Result<(), ObjectError> {
        self.inner.prepare().await
    }
}
