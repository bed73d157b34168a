//! The objects that a reader has found damaged. A listing cannot show that, and a check ahead would read everything
//! twice. So the reader chooses its state again, and these objects then count as missing.

use crate::Operator;
use holdfast_common::error::ClientError;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The keys of objects with a wrong checksum. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct DamagedObjects(Arc<Mutex<BTreeSet<String>>>);

impl DamagedObjects {
    fn keys(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add(&self, key: &str) {
        self.keys().insert(key.to_owned());
    }

    pub(crate) fn contains(&self, key: &str) -> bool {
        self.keys().contains(key)
    }

    pub fn count(&self) -> usize {
        self.keys().len()
    }

    /// Whether a read has failed at a damaged object that its choice did not know. Warns if so.
    /// `known_count`: the result of `count` before that choice.
    pub fn explain<T>(&self, read: &Result<T, ClientError>, known_count: usize, operator: &dyn Operator) -> bool {
        let Err(error @ ClientError::Damaged(_)) = read else { return false };
        let is_new = self.count() > known_count;
        if is_new {
            operator.remark(&format!("warning: {error}"));
        }
        is_new
    }
}
