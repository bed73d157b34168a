//! Deletions: how many objects one request deletes. Each attempt goes on where the last one has stopped.
//!
//! A store that refuses three batches in a row while single deletions work gets no more batches. So an outage does not
//! cause that switch.

use super::attempt::Attempt;
use crate::object::{Backend, Cause, ObjectError};
use futures::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

/// Parallel requests that each delete one object. Few, because this is a background job.
const DELETES_MAX: usize = 8;
const BATCH_REFUSALS_MAX: usize = 3;

/// The objects of one call that are not gone yet.
#[derive(Debug)]
pub struct Pending(Mutex<BTreeSet<String>>);

impl Pending {
    pub fn new(keys: &[String]) -> Pending {
        Pending(Mutex::new(keys.iter().cloned().collect()))
    }

    pub fn count(&self) -> usize {
        self.0.lock().len()
    }

    fn keys(&self) -> Vec<String> {
        self.0.lock().iter().cloned().collect()
    }

    /// One request for these of its keys.
    async fn delete(&self, backend: &dyn Backend, keys: &[String]) -> Result<(), ObjectError> {
        let not_deleted = backend.delete(keys).await?;
        let mut pending = self.0.lock();
        for key in keys {
            pending.remove(key);
        }
        let Some(not_deleted) = not_deleted else {
            Attempt::current().progress.moved();
            return Ok(());
        };
        pending.extend(not_deleted.keys);
        Err(not_deleted.error)
    }

    /// A request for each object. It ends early when a whole group fails: the store needs a pause.
    async fn delete_each(&self, backend: &dyn Backend) -> Result<(), ObjectError> {
        let mut outcome = Ok(());
        for group in self.keys().chunks(DELETES_MAX) {
            let results = join_all(group.chunks(1).map(|key| self.delete(backend, key))).await;
            let have_all_failed = results.iter().all(Result::is_err);
            outcome = results.into_iter().fold(outcome, Result::and);
            if have_all_failed {
                break;
            }
        }
        outcome
    }

    /// It ends at the first batch that fails.
    async fn delete_batches(&self, backend: &dyn Backend, batch_max: usize) -> Result<(), ObjectError> {
        for batch in self.keys().chunks(batch_max) {
            self.delete(backend, batch).await?;
        }
        Ok(())
    }
}

#[derive(Debug)]
pub struct Deletions {
    batch_max: usize,
    /// Of batches, in a row.
    refusals: AtomicUsize,
    has_refused_batch: AtomicBool,
}

impl Deletions {
    pub fn new(batch_max: usize) -> Deletions {
        Deletions { batch_max, refusals: AtomicUsize::new(0), has_refused_batch: AtomicBool::new(false) }
    }

    /// Whether the store has ever refused a batch, and then deleted its objects one by one.
    pub fn has_refused_batch(&self) -> bool {
        self.has_refused_batch.load(Relaxed)
    }

    /// One attempt. After an error, `pending` has all objects that may be left.
    pub async fn attempt(&self, backend: &dyn Backend, pending: &Pending) -> Result<(), ObjectError> {
        let count = pending.count();
        if count == 1 || self.batch_max == 1 || self.refusals.load(Relaxed) >= BATCH_REFUSALS_MAX {
            return pending.delete_each(backend).await;
        }
        let Err(error) = pending.delete_batches(backend, self.batch_max).await else {
            self.refusals.store(0, Relaxed);
            return Ok(());
        };
        // A busy store must not get hundreds of requests instead of one.
        if error.is_busy() {
            return Err(error);
        }
        tracing::debug!(%error, "cannot delete many objects at once; trying one by one");
        let is_refused = error.is_refusal() && pending.count() == count;
        pending.delete_each(backend).await?;
        // The store deletes single objects, so it was not away.
        if is_refused {
            self.has_refused_batch.store(true, Relaxed);
            let is_definite = matches!(error.cause(), Some(Cause::Unsupported | Cause::Refused | Cause::Denied));
            self.refusals.fetch_add(is_definite.into(), Relaxed);
        }
        Ok(())
    }
}
