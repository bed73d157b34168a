//! Deletes any number of objects, some thousand at a time.

use super::listing::REQUESTS_MAX;
use crate::Operator;
use crate::operator::Stage;
use futures::future::try_join_all;
use holdfast_blocks::object::{DELETE_ALL_MAX, Store};
use holdfast_common::error::ClientError;
use holdfast_volume::layers::owner::Permit;

pub struct Deletion<'a> {
    store: &'a Store,
    due: Vec<String>,
    count: u64,
    progress: Box<dyn Stage>,
}

impl<'a> Deletion<'a> {
    pub fn new(store: &'a Store, _: &Permit, operator: &dyn Operator) -> Deletion<'a> {
        Deletion::of_own_copies(store, operator)
    }

    /// For a prefix that this process has made up, and that no volume has yet.
    pub(crate) fn of_own_copies(store: &'a Store, operator: &dyn Operator) -> Deletion<'a> {
        Deletion { store, due: Vec::new(), count: 0, progress: operator.stage("deleting objects", None) }
    }

    /// The objects are gone after `finish`, or earlier.
    pub async fn add(&mut self, keys: impl IntoIterator<Item = String>) -> Result<(), ClientError> {
        for key in keys {
            self.due.push(key);
            if self.due.len() == DELETE_ALL_MAX * REQUESTS_MAX {
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// Returns the number of objects.
    pub async fn finish(mut self) -> Result<u64, ClientError> {
        self.flush().await.map(|()| self.count)
    }

    async fn flush(&mut self) -> Result<(), ClientError> {
        let due = std::mem::take(&mut self.due);
        try_join_all(due.chunks(DELETE_ALL_MAX).map(|keys| self.store.delete_all(keys))).await?;
        self.count += due.len() as u64;
        self.progress.advance(due.len() as u64);
        Ok(())
    }
}
