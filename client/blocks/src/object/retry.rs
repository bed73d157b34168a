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

use super::attempt::Attempt;
use super::conditions::{Attempts, Conditions};
use super::habits::{BLOCKS_FOLDER, Habits};
use super::pace::Direction;
use super::rates::{Flow, Rates};
use super::refusals::{Refusals, Request};
use super::scheduler::{Priority, Scheduler, Transfer};
use super::transfers::Transfers;
use super::{Body, Cause, Extent, ObjectError, ObjectStore, PendingDeletes};
use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_common::metrics;
use holdfast_common::wait::{Awaited, Wait};
use holdfast_proto::limits::BLOCK_BYTES_MAX;
use rand::RngExt;
use std::future::Future;
use std::io::IsTerminal;
use std::ops::Range;
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Adds time to an attempt for each byte, as on a usual line. The last ones may be on their way for so long.
const BYTES_PER_S_USUAL: u64 = 1 << 20;
/// If no answer came, the next attempt gets time for a slow line behind a proxy that takes whole bodies first.
const BYTES_PER_S_MIN: u64 = 64 << 10;
/// What the connection's buffers may hold, and how fast they empty if many blocks share a slow line.
const BUFFERS_BYTES: u64 = 512 << 10;
const BUFFERS_BYTES_PER_S_MIN: u64 = 8 << 10;

/// The last attempt begins at the deadline, and may be silent for this long.
const LAST_ATTEMPT_MAX: Duration = Duration::from_secs(5);

/// A listing gets as much time as this many bytes, because that of a large volume is long.
const LISTING_BYTES: u64 = 256 << 20;
/// The same for each further object in a batch of deletions. Some stores delete them one after the other.
const DELETION_BYTES: u64 = 16 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    /// Time for all attempts and pauses of one operation, without the time in which bytes moved, and without the extra
    /// time for a slow line.
    pub deadline: Duration,
    /// Maximum time without progress in one attempt, and without the time for its bytes. After a hanging connection,
    /// there must be time for another attempt.
    pub attempt_max: Duration,
    pub pause_first: Duration,
    pub pause_max: Duration,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        RetryPolicy {
            deadline: Duration::from_secs(30),
            attempt_max: Duration::from_secs(15),
            pause_first: Duration::from_millis(50),
            pause_max: Duration::from_secs(3),
        }
    }
}

impl RetryPolicy {
    /// Makes a request until it has an answer, or the deadline is over. `places` limits the requests in flight.
    /// `object_len`: bytes to transfer, if known.
    pub async fn retry<T, F, Fut>(
        &self,
        places: Option<&Semaphore>,
        what: &'static str,
        key: &str,
        object_len: u64,
        mut attempt_once: F,
    ) -> Result<T, ObjectError>
    where
        F: FnMut() -> Fut + Send,
        Fut: Future<Output = Result<T, ObjectError>> + Send,
    {
        self.retry_boxed(places, what, key, object_len, &mut || attempt_once().boxed()).await
    }

    /// Compiled once for each type of result, and not for each caller.
    async fn retry_boxed<'a, T>(
        &self,
        places: Option<&Semaphore>,
        what: &'static str,
        key: &str,
        object_len: u64,
        attempt_once: &mut (dyn FnMut() -> BoxFuture<'a, Result<T, ObjectError>> + Send),
    ) -> Result<T, ObjectError> {
        let mut left = self.deadline;
        let mut last_max = Duration::from_millis(object_len * 1000 / BYTES_PER_S_USUAL);
        let mut attempt = 0_u32;
        loop {
            // Waiting for a permit does not count against the deadline. A pause between two attempts holds no permit.
            let place = match places {
                Some(places) => places.acquire().await.ok(),
                None => None,
            };
            let (start, current) = (Instant::now(), Attempt::new(attempt == 0));
            let progress = &current.progress;
            let is_last = left.is_zero();
            let allowed = left.max(LAST_ATTEMPT_MAX.min(self.deadline));
            let idle_max = self.attempt_max.min(allowed);
            let whole = (self.attempt_max + last_max).min(allowed);
            let answer = current.watch(idle_max, whole - idle_max, attempt_once()).await;
            drop(place);
            current
                .report(answer.as_ref().is_some_and(|answer| !answer.as_ref().is_err_and(ObjectError::is_retryable)));
            left = left.saturating_sub(progress.idle());
            let failure = match answer {
                Some(Err(failure)) if failure.is_retryable() => failure,
                Some(answer) => {
                    metrics::record(metrics::OBJECT_SECONDS, what, start.elapsed());
                    return answer;
                }
                None if progress.is_sending() => ObjectError::unavailable("the store takes no more bytes"),
                None if progress.has_received() => ObjectError::unavailable("the reply is too slow"),
                None => {
                    let patient = last_max_on_slow_lines(object_len);
                    if patient > last_max {
                        last_max = patient;
                        left += self.attempt_max + patient;
                    }
                    ObjectError::unavailable("no answer in time")
                }
            };
            metrics::failed(metrics::OBJECT_FAILURES);
            let asked = if let ObjectError::Busy { retry_after, .. } = failure { retry_after } else { Duration::ZERO };
            let pause = self.pause(attempt, asked).min(left);
            attempt += 1;
            if is_last {
                return Err(
                    match failure.map_detail(|detail| format!("{what} {key}: {detail} (tried {attempt} times)")) {
                        ObjectError::Busy { reason, .. } => ObjectError::Unavailable(reason),
                        failure => failure,
                    },
                );
            }
            explain_wait(&failure);
            tracing::debug!(what, key, attempt, reason = %failure, "the object store failed, retrying");
            tokio::time::sleep(pause).await;
            left -= pause;
        }
    }

    /// Upper bound of the pause after attempt number `attempt` (from 0).
    fn pause_bound(&self, attempt: u32) -> Duration {
        self.pause_first.saturating_mul(1 << attempt.min(16)).min(self.pause_max)
    }

    /// The pause after an attempt. `asked`: the pause that the store asks for. At most half of the deadline counts, so
    /// that a store that asks for an hour gets an attempt before the last one.
    fn pause(&self, attempt: u32, asked: Duration) -> Duration {
        // Jitter, so that clients that failed together do not come back together.
        let spread = rand::rng().random_range(0.5..=1.0);
        let own = self.pause_bound(attempt).mul_f64(spread);
        own.max(asked.min(self.deadline / 2).mul_f64(1.0 + (spread - 0.5) / 5.0))
    }
}

/// A closed port is retried, because the store may be starting. A person who has mistyped it should not wait for that.
fn explain_wait(failure: &ObjectError) {
    static TOLD: Once = Once::new();
    if failure.is(Cause::PortClosed) && std::io::stderr().is_terminal() {
        TOLD.call_once(|| tracing::warn!("the port of the object store is closed, trying again: {failure}"));
    }
}

fn last_max_on_slow_lines(object_len: u64) -> Duration {
    let in_proxy = object_len * 1000 / BYTES_PER_S_MIN;
    let in_buffers = object_len.min(BUFFERS_BYTES) * 1000 / BUFFERS_BYTES_PER_S_MIN;
    Duration::from_millis(in_proxy.max(in_buffers))
}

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
