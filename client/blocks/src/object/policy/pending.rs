//! The objects of one batch of deletions that are not gone yet. Each attempt goes on where the last one has stopped.

use super::attempt::Attempt;
use crate::object::{DELETES_MAX, ObjectError, ObjectStore};
use futures::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeSet;

#[derive(Debug)]
pub struct PendingDeletes(Mutex<BTreeSet<String>>);

impl PendingDeletes {
    pub(crate) fn new(keys: &[String]) -> PendingDeletes {
        PendingDeletes(Mutex::new(keys.iter().cloned().collect()))
    }

    pub(crate) fn keys(&self) -> Vec<String> {
        self.0.lock().iter().cloned().collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().len()
    }

    pub(crate) fn remove(&self, key: &str) {
        self.0.lock().remove(key);
    }
}

/// One attempt with a request for each object. It ends early when a whole group fails: the store needs a pause.
pub async fn delete_each(store: &dyn ObjectStore, pending: &PendingDeletes) -> Result<(), ObjectError> {
    let mut outcome = Ok(());
    for group in pending.keys().chunks(DELETES_MAX) {
        let results = join_all(group.iter().map(|key| delete_one(store, pending, key))).await;
        let have_all_failed = results.iter().all(Result::is_err);
        outcome = results.into_iter().fold(outcome, Result::and);
        if have_all_failed {
            break;
        }
    }
    outcome
}

async fn delete_one(store: &dyn ObjectStore, pending: &PendingDeletes, key: &str) -> Result<(), ObjectError> {
    store.delete(key).await?;
    pending.remove(key);
    Attempt::current().progress.moved();
    Ok(())
}
