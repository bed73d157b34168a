//! A mount outlasts an outage of the store: it repeats each transfer of a block until the store itself has answered.
//! Answers for other names prove nothing about a block, because a store can fail in parts.

use crate::bucket::Bucket;
use crate::error::BlockError;
use crate::keys::BlockName;
use crate::object::rates::Flow;
use crate::object::{Body, ObjectError};
use crate::retries;
use bytes::Bytes;
use futures::future::BoxFuture;
use std::time::{Duration, Instant};

/// Between two rounds of retries.
const PAUSE: Duration = Duration::from_millis(500);

impl Bucket {
    /// From now on, the transfers of `BlockStore` wait while the store is away.
    pub fn outlast_outages(&mut self) {
        self.outlasts_outages = true;
    }

    pub(crate) fn longest_block_wait(&self) -> Duration {
        self.block_waits.lock().first().map(Instant::elapsed).unwrap_or_default()
    }

    pub(crate) fn waits_after(&self, error: &ObjectError) -> bool {
        self.outlasts_outages && error.is_outage()
    }

    pub(crate) fn put_patiently<'a>(
        &'a self,
        name: BlockName,
        body: Body,
        flow: Option<&'a Flow>,
    ) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            let mut wait = Wait::begin(self);
            loop {
                match self.put(name, body.clone(), flow).await {
                    Err(error) if self.waits_after(&error) => wait.pause(name, &error).await,
                    put => return put,
                }
            }
        })
    }

    pub(crate) async fn read_patiently<'a>(
        &self,
        name: BlockName,
        read: &(dyn Fn() -> BoxFuture<'a, Result<Bytes, BlockError>> + Sync),
    ) -> Result<Bytes, BlockError> {
        let mut wait = Wait::begin(self);
        loop {
            match read().await {
                Err(BlockError::Store(error)) if self.waits_after(&error) => wait.pause(name, &error).await,
                read => return read,
            }
        }
    }
}

/// The wait of one transfer for the store. It is in `Bucket::block_waits` from its first failed round on.
struct Wait<'a> {
    bucket: &'a Bucket,
    since: Instant,
    has_failed: bool,
}

impl<'a> Wait<'a> {
    fn begin(bucket: &'a Bucket) -> Wait<'a> {
        Wait { bucket, since: Instant::now(), has_failed: false }
    }

    /// Logs the first failed round. While other blocks move, the mount reports no outage, so only this line says why.
    async fn pause(&mut self, name: BlockName, error: &ObjectError) {
        if !std::mem::replace(&mut self.has_failed, true) {
            tracing::warn!(key = %name, %error, "the object store fails for a block; the transfer waits for it");
            while !self.bucket.block_waits.lock().insert(self.since) {
                self.since += Duration::from_nanos(1);
            }
        }
        retries::pause(PAUSE).await;
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        if self.has_failed {
            self.bucket.block_waits.lock().remove(&self.since);
        }
    }
}
