//! Backend: what `RetryStore` wraps. It is `ObjectStore` with one attempt for each call, and with typed errors.

use super::failure::Failure;
use super::progress::Progress;
use super::{Body, DELETES_MAX, ObjectStore, PendingDeletes};
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;

#[async_trait]
pub trait Backend: Debug + Send + Sync + 'static {
    async fn put(&self, key: &str, body: Body) -> Result<(), Failure>;
    async fn put_new(&self, key: &str, body: Body) -> Result<bool, Failure>;
    /// As `put_new`, but a directory writes the file in place.
    async fn put_block(&self, key: &str, body: Body) -> Result<bool, Failure> {
        self.put_new(key, body).await
    }
    async fn get(&self, key: &str) -> Result<Bytes, Failure>;
    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, Failure>;
    async fn copy(&self, from: &str, to: &str) -> Result<(), Failure>;
    async fn head(&self, key: &str) -> Result<u64, Failure>;
    async fn delete(&self, key: &str) -> Result<(), Failure>;
    async fn delete_pending(&self, pending: &PendingDeletes) -> Result<(), Failure>;
    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, Failure>;
    fn lists_patiently(&self) -> bool;
    fn warnings(&self) -> Vec<String>;
    async fn prepare(&self) -> Result<(), Failure>;
}

/// One attempt with a request for each object. It ends early when a whole group fails: the store needs a pause.
pub async fn delete_each(store: &dyn Backend, pending: &PendingDeletes) -> Result<(), Failure> {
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

async fn delete_one(store: &dyn Backend, pending: &PendingDeletes, key: &str) -> Result<(), Failure> {
    store.delete(key).await?;
    pending.remove(key);
    Progress::current().moved();
    Ok(())
}

/// Any `ObjectStore` as a backend.
#[derive(Debug)]
pub struct Adapter(pub Arc<dyn ObjectStore>);

#[async_trait]
impl Backend for Adapter {
    async fn put(&self, key: &str, body: Body) -> Result<(), Failure> {
        Ok(self.0.put_body(key, body).await?)
    }

    async fn put_new(&self, key: &str, body: Body) -> Result<bool, Failure> {
        Ok(self.0.put_new(key, body).await?)
    }

    async fn put_block(&self, key: &str, body: Body) -> Result<bool, Failure> {
        Ok(self.0.put_block(key, body).await?)
    }

    async fn get(&self, key: &str) -> Result<Bytes, Failure> {
        Ok(self.0.get(key).await?)
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, Failure> {
        Ok(self.0.get_range(key, range).await?)
    }

    async fn copy(&self, from: &str, to: &str) -> Result<(), Failure> {
        Ok(self.0.copy(from, to).await?)
    }

    async fn head(&self, key: &str) -> Result<u64, Failure> {
        Ok(self.0.head(key).await?)
    }

    async fn delete(&self, key: &str) -> Result<(), Failure> {
        Ok(self.0.delete(key).await?)
    }

    async fn delete_pending(&self, pending: &PendingDeletes) -> Result<(), Failure> {
        Ok(self.0.delete_pending(pending).await?)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, Failure> {
        Ok(self.0.list(prefix).await?)
    }

    fn lists_patiently(&self) -> bool {
        self.0.lists_patiently()
    }

    fn warnings(&self) -> Vec<String> {
        self.0.warnings()
    }

    async fn prepare(&self) -> Result<(), Failure> {
        Ok(self.0.prepare().await?)
    }
}
