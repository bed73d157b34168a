//! The objects of one batch of deletions that are not gone yet. Each attempt goes on where the last one has stopped.

use parking_lot::Mutex;
use std::collections::BTreeSet;

#[derive(Debug)]
pub struct PendingDeletes(Mutex<BTreeSet<String>>);

impl PendingDeletes {
    pub(super) fn new(keys: &[String]) -> PendingDeletes {
        PendingDeletes(Mutex::new(keys.iter().cloned().collect()))
    }

    pub(super) fn keys(&self) -> Vec<String> {
        self.0.lock().iter().cloned().collect()
    }

    pub(super) fn count(&self) -> usize {
        self.0.lock().len()
    }

    pub(super) fn narrow_to(&self, keys: BTreeSet<String>) {
        *self.0.lock() = keys;
    }

    pub(super) fn remove(&self, key: &str) {
        self.0.lock().remove(key);
    }
}
