//! RetryStore: retries requests while the store is unavailable, with pauses, until one deadline for all attempts. Also
//! limits the requests in flight. A missing object is an answer, and `refusals` says which refusals are.
//!
//! Time counts only while nothing moves, so a slow line does not cut off a request.
//!
//! A put or a delete that happens twice does no harm, so any request can be repeated. `tests/stores/faults.rs` injects
//! each fault through a proxy.
//!
//! | fault | the client |
//! |---|---|
//! | Retry-After | pauses at least that long, but at most half of `retry_deadline_ms` |
//! | no reply to a put | waits a second more per MiB after the last byte. The next attempt gets a minute more. |
//! | a listing fails | repeats only that page. WebDAV is listed by directory, because many servers refuse more. |
//! | an object is larger than any block | returns EIO, without reading it into memory |
//! | objects are listed late | is not affected. Only `format` depends on a listing, and waits five seconds for it. |

use super::http::habits::Habits;
use super::policy::conditions::{Attempts, Conditions};
use super::policy::pace::Direction;
use super::policy::rates::{Flow, Rates};
use super::policy::refusals::{Refusals, Request};
use super::policy::scheduler::{Priority, Scheduler, Transfer};
use super::policy::transfers::Transfers;
use super::{BLOCKS_FOLDER, Body, Extent, ObjectError, ObjectStore, PendingDeletes};
use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use holdfast_common::metrics;
use holdfast_common::wait::{Awaited, Wait};
use holdfast_proto::limits::BLOCK_BYTES_MAX;
use std::future::Future;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

pub use super::policy::backoff::RetryPolicy;

/// A listing gets as much time as this many bytes, because that of a large volume is long.
const LISTING_BYTES: u64 = 256 << 20;
/// The same for each further object in a batch of deletions. Some stores delete them one after the other.
const DELETION_BYTES: u64 = 16 << 10;

#[derive(Debug)]
pub struct RetryStore {
    inner: Arc<dyn ObjectStore>,
    requests: Requests,
    puts: Transfers,
    conditions: Conditions,
    refusals: Arc<Refusals>,
    habits: Arc<Habits>,
    /// A put that is cut off leaves the object as it was, so two puts of a block may run at the same time.
    has_atomic_puts: bool,
}

impl RetryStore {
    pub fn new(inner: Arc<dyn ObjectStore>, policy: RetryPolicy, requests_max: usize) -> Self {
        RetryStore {
            inner,
            requests: Requests::new(policy, requests_max, Arc::default()),
            puts: Transfers::default(),
            conditions: Conditions::default(),
            refusals: Arc::default(),
            habits: Arc::default(),
            has_atomic_puts: false,
        }
    }

    /// Keeps to these rates, together with the other stores that have them.
    pub fn with_rates(mut self, rates: Arc<Rates>) -> Self {
        self.requests.rates = rates;
        self
    }

    /// For a store behind HTTP.
    pub(super) fn of_server(self, habits: Arc<Habits>, refusals: Arc<Refusals>, has_atomic_puts: bool) -> Self {
        RetryStore { refusals, habits, has_atomic_puts, ..self }
    }

    /// Only blocks are hedged. The slower copy may arrive after a delete, and only a block is harmless garbage then.
    async fn put_once(&self, key: &str, body: &Body, attempts: Option<&Attempts>) -> Result<bool, ObjectError> {
        if let Some(attempts) = attempts.filter(|_| self.has_atomic_puts)
            && attempts.find_object(&*self.inner, key).await
        {
            return Ok(false);
        }
        let request = || async move {
            match attempts {
                Some(attempts) => self.conditions.put(&*self.inner, key, body, attempts).await,
                None => self.inner.put_body(key, body.clone()).await.map(|()| true),
            }
        };
        let Requests { places, scheduler, rates, .. } = &self.requests;
        let result = if self.has_atomic_puts && key.starts_with(BLOCKS_FOLDER) {
            let locks_name = attempts.is_some_and(|attempts| self.conditions.applies_to(attempts));
            let len = body.len() as u64;
            let transfer = Transfer { direction: Direction::Put, len, priority: Priority::Demand, locks_name };
            scheduler.hedged(places, &rates.uploads, transfer, request).await
        } else {
            request().await
        };
        self.refusals.of(Request::Put, result)
    }

    /// With `attempts`, the put is conditional. False: the key has an object.
    async fn put_whole(
        &self,
        key: &str,
        body: Body,
        attempts: Option<&Attempts>,
        flow: Option<&Flow>,
    ) -> Result<bool, ObjectError> {
        let len = body.len();
        let put = async {
            self.requests.rates.uploads.wait_in(flow, len as u64).await;
            self.requests.run("put", key, len as u64, || self.puts.attempt(self.put_once(key, &body, attempts))).await
        };
        let is_new = self.puts.whole(put).await?;
        metrics::moved("put", len);
        Ok(is_new)
    }

    /// An attempt of a request that neither puts nor reads an object.
    fn judged<'a, T>(
        &'a self,
        request: impl Future<Output = Result<T, ObjectError>> + 'a,
    ) -> impl Future<Output = Result<T, ObjectError>> + 'a {
        request.map(|result| self.refusals.of(Request::Other, result))
    }
}

/// The requests to one store: their retries, their number and their rates.
#[derive(Debug)]
pub(super) struct Requests {
    policy: RetryPolicy,
    places: Semaphore,
    pub scheduler: Scheduler,
    reads: Transfers,
    rates: Arc<Rates>,
}

impl Requests {
    pub fn new(policy: RetryPolicy, requests_max: usize, rates: Arc<Rates>) -> Self {
        let places = Semaphore::new(requests_max.clamp(1, Semaphore::MAX_PERMITS));
        Requests { policy, places, scheduler: Scheduler::new(requests_max), reads: Transfers::default(), rates }
    }

    /// `object_len`: bytes to transfer, if known.
    pub async fn run<T, F, Fut>(
        &self,
        what: &'static str,
        key: &str,
        object_len: u64,
        mut attempt_once: F,
    ) -> Result<T, ObjectError>
    where
        F: FnMut() -> Fut + Send,
        Fut: Future<Output = Result<T, ObjectError>> + Send,
    {
        let _under_way = self.scheduler.enter();
        self.policy.retry(Some(&self.places), what, key, object_len, || self.scheduler.attempt(attempt_once())).await
    }

    /// The same for a read of about `len` bytes.
    pub async fn read<F, Fut>(
        &self,
        key: &str,
        len: u64,
        priority: Priority<'_>,
        request: F,
    ) -> Result<Bytes, ObjectError>
    where
        F: Fn() -> Fut + Send + Sync,
        Fut: Future<Output = Result<Bytes, ObjectError>> + Send,
    {
        let (places, rate) = (&self.places, &self.rates.downloads);
        let _under_way = self.scheduler.admit(rate, len, priority).await;
        let transfer = Transfer { direction: Direction::Read, len, priority, locks_name: false };
        let hedged = || self.scheduler.hedged(places, rate, transfer, &request);
        let attempt_once = || self.reads.attempt(self.scheduler.attempt(hedged()));
        let body = self.reads.whole(self.policy.retry(Some(places), "get", key, len, attempt_once)).await?;
        metrics::moved("get", body.len());
        Ok(body)
    }
}

#[async_trait]
impl ObjectStore for RetryStore {
    async fn put_body(&self, key: &str, body: Body) -> Result<(), ObjectError> {
        self.put_whole(key, body, None, None).await.map(drop)
    }

    async fn put_block(&self, key: &str, body: Body, flow: Option<&Flow>) -> Result<bool, ObjectError> {
        self.put_whole(key, body, Some(&Attempts::default()), flow).await
    }

    fn has_atomic_puts(&self) -> bool {
        self.has_atomic_puts
    }

    /// Each refusal is final, so a store without conditional puts is recognised at once.
    async fn put_new(&self, key: &str, body: Body) -> Result<bool, ObjectError> {
        let len = body.len();
        self.requests.rates.uploads.wait(len as u64).await;
        let is_new = self.requests.run("put", key, len as u64, || self.inner.put_new(key, body.clone())).await?;
        metrics::moved("put", len);
        Ok(is_new)
    }

    fn is_uploading(&self) -> bool {
        self.puts.are_moving()
    }

    fn stall(&self) -> Option<Wait> {
        let longest = [&self.puts, &self.requests.reads].into_iter().max_by_key(|transfers| transfers.stall())?;
        let time = longest.stall();
        (!time.is_zero()).then(|| Wait { on: Awaited::Store, time, why: longest.trouble() })
    }

    async fn get(&self, key: &str) -> Result<Bytes, ObjectError> {
        self.read(key, Extent::Whole { len: 0 }, Priority::Demand).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        self.read(key, Extent::Range(range), Priority::Demand).await
    }

    async fn read(&self, key: &str, extent: Extent, priority: Priority<'_>) -> Result<Bytes, ObjectError> {
        let len = match &extent {
            Extent::Whole { len } => *len,
            Extent::Range(range) => range.end.saturating_sub(range.start),
        };
        let request = || {
            let read = match &extent {
                Extent::Whole { .. } => self.inner.get(key),
                Extent::Range(range) => self.inner.get_range(key, range.clone()),
            };
            read.map(|result| self.refusals.of(Request::Read, result))
        };
        let body = self.requests.read(key, len, priority, request).await?;
        if let Extent::Whole { .. } = extent {
            // A compressed object is shorter than its block.
            self.requests.rates.downloads.give_back(len.saturating_sub(body.len() as u64));
        }
        Ok(body)
    }

    fn read_time(&self, len: u64) -> Option<Duration> {
        self.requests.scheduler.read_time(len)
    }

    async fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        self.requests.run("copy", from, BLOCK_BYTES_MAX.into(), || self.judged(self.inner.copy(from, to))).await
    }

    async fn head(&self, key: &str) -> Result<u64, ObjectError> {
        self.requests.run("head", key, 0, || self.judged(self.inner.head(key))).await
    }

    async fn delete(&self, key: &str) -> Result<(), ObjectError> {
        self.requests.run("delete", key, 0, || self.judged(self.inner.delete(key))).await
    }

    async fn delete_all(&self, keys: &[String]) -> Result<(), ObjectError> {
        let Some((first, others)) = keys.split_first() else { return Ok(()) };
        let weight = others.len() as u64 * DELETION_BYTES;
        let pending = PendingDeletes::new(keys);
        loop {
            let count = pending.count();
            match self.requests.run("delete", first, weight, || self.judged(self.inner.delete_pending(&pending))).await
            {
                // A store that throttles gets more time for as long as it deletes.
                Err(ObjectError::Unavailable(_)) if pending.count() < count => {}
                outcome => return outcome,
            }
        }
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, ObjectError> {
        if !self.inner.lists_patiently() {
            return self.requests.run("list", prefix, LISTING_BYTES, || self.inner.list(prefix)).await;
        }
        let _place = self.requests.places.acquire().await;
        self.inner.list(prefix).await
    }

    fn warnings(&self) -> Vec<String> {
        self.inner.warnings()
    }

    async fn read_bucket_settings(&self) {
        self.habits.read_settings().await;
    }

    async fn read_backup_rules(&self, folder: &str) {
        self.habits.read_backup_rules(folder).await;
    }

    fn trust_settings(&self) {
        self.refusals.trust_settings();
    }

    async fn prepare(&self) -> Result<(), ObjectError> {
        self.inner.prepare().await
    }
}

#[cfg(test)]
#[path = "retry_test.rs"]
mod tests;
