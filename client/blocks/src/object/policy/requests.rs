//! Requests: the retries, the number in flight and the rates of all requests to one store. A request is repeated while
//! the store is unavailable, with pauses, until one deadline for all attempts. Time counts only while nothing moves, so
//! a slow line does not cut off a request.

use super::backoff::RetryPolicy;
use super::pace::Direction;
use super::rates::Rates;
use super::scheduler::{Priority, Scheduler, Transfer};
use super::transfers::Transfers;
use crate::object::ObjectError;
use bytes::Bytes;
use holdfast_common::metrics;
use std::sync::Arc;
use tokio::sync::Semaphore;

#[derive(Debug)]
pub struct Requests {
    /// None: each request gets one attempt, without a limit of time and without a hedge.
    retries: Option<RetryPolicy>,
    places: Semaphore,
    pub scheduler: Scheduler,
    pub reads: Transfers,
    pub rates: Arc<Rates>,
}

impl Requests {
    pub fn new(retries: Option<RetryPolicy>, requests_max: usize, rates: Arc<Rates>) -> Self {
        let places = Semaphore::new(requests_max.clamp(1, Semaphore::MAX_PERMITS));
        Requests { retries, places, scheduler: Scheduler::new(requests_max), reads: Transfers::default(), rates }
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
        let Some(retries) = &self.retries else { return attempt_once().await };
        let _under_way = self.scheduler.enter();
        retries.retry(Some(&self.places), what, key, object_len, || self.scheduler.attempt(attempt_once())).await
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
        let Some(retries) = &self.retries else { return request().await };
        let _under_way = self.scheduler.admit(&self.rates.downloads, len, priority).await;
        let transfer = Transfer { direction: Direction::Read, len, priority, locks_name: false };
        let attempt_once = || self.reads.attempt(self.scheduler.attempt(self.hedged(transfer, &request)));
        let body = self.reads.whole(retries.retry(Some(&self.places), "get", key, len, attempt_once)).await?;
        metrics::moved("get", body.len());
        Ok(body)
    }

    /// As `Scheduler::hedged`.
    pub async fn hedged<T, Fut>(&self, transfer: Transfer<'_>, request: impl Fn() -> Fut) -> Result<T, ObjectError>
    where
        Fut: Future<Output = Result<T, ObjectError>>,
    {
        let rate = match transfer.direction {
            Direction::Read => &self.rates.downloads,
            Direction::Put => &self.rates.uploads,
        };
        self.scheduler.hedged(&self.places, rate, transfer, request).await
    }
}
