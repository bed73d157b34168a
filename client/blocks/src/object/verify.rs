//! VerifyStore: after each put, checks that the store has the whole object. Some stores report success too early, such
//! as a WebDAV server or a proxy. This wrapper is below the retries, so a missing object is put again.

use super::backend::Backend;
use super::failure::Failure;
use super::{Body, Cause, PendingDeletes};
use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

#[derive(Debug)]
pub struct VerifyStore {
    inner: Arc<dyn Backend>,
}

impl VerifyStore {
    pub fn new(inner: Arc<dyn Backend>) -> Self {
        VerifyStore { inner }
    }

    async fn verify(&self, key: &str, len: u64) -> Result<(), Failure> {
        match self.inner.head(key).await {
            Ok(found) if found == len => Ok(()),
            Ok(found) => {
                Err(Failure::new(Cause::Misstored, format!("of {len} bytes that were sent, {found} are stored")))
            }
            Err(failure) if failure.is(Cause::Missing) => {
                Err(Failure::unavailable("the store reported success, but does not have the object"))
            }
            Err(error) => Err(error),
        }
    }
}

#[async_trait]
impl Backend for VerifyStore {
    async fn put(&self, key: &str, body: Body) -> Result<(), Failure> {
        let len = body.len() as u64;
        self.inner.put(key, body).await?;
        self.verify(key, len).await
    }

    async fn put_new(&self, key: &str, body: Body) -> Result<bool, Failure> {
        let len = body.len() as u64;
        let is_new = self.inner.put_new(key, body).await?;
        if is_new {
            self.verify(key, len).await?;
        }
        Ok(is_new)
    }

    async fn put_block(&self, key: &str, body: Body) -> Result<bool, Failure> {
        let len = body.len() as u64;
        let is_new = self.inner.put_block(key, body).await?;
        if is_new {
            self.verify(key, len).await?;
        }
        Ok(is_new)
    }

    async fn get(&self, key: &str) -> Result<Bytes, Failure> {
        self.inner.get(key).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, Failure> {
        self.inner.get_range(key, range).await
    }

    /// Through this machine, so that the copy is verified.
    async fn copy(&self, from: &str, to: &str) -> Result<(), Failure> {
        let bytes = self.get(from).await?;
        self.put(to, bytes.into()).await
    }

    async fn head(&self, key: &str) -> Result<u64, Failure> {
        self.inner.head(key).await
    }

    async fn delete(&self, key: &str) -> Result<(), Failure> {
        self.inner.delete(key).await
    }

    async fn delete_pending(&self, pending: &PendingDeletes) -> Result<(), Failure> {
        self.inner.delete_pending(pending).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, Failure> {
        self.inner.list(prefix).await
    }

    fn lists_patiently(&self) -> bool {
        self.inner.lists_patiently()
    }

    fn warnings(&self) -> Vec<String> {
        self.inner.warnings()
    }

    async fn prepare(&self) -> Result<(), Failure> {
        self.inner.prepare().await
    }
}

#[cfg(test)]
mod tests {
    use super::super::LocalStore;
    use super::super::backend::Adapter;
    use super::super::fault::FaultStore;
    use super::*;

    #[tokio::test]
    async fn a_put_that_was_lost_or_cut_short_is_no_success() {
        let dir = tempfile::tempdir().expect("tempdir");
        let local = LocalStore::new(dir.path().to_path_buf(), false);
        let fault = Arc::new(FaultStore::new(Arc::new(local)));
        let store = VerifyStore::new(Arc::new(Adapter(fault.clone())));
        store.prepare().await.expect("prepare");
        let body = Bytes::from_static(b"abcd");
        fault.set(|faults| faults.put_lost_next = 1);
        let error = store.put("a/b", body.clone().into()).await.expect_err("nothing is there");
        assert_eq!(error, Failure::unavailable("the store reported success, but does not have the object"));
        fault.set(|faults| faults.put_short_next = 1);
        let error = store.put("a/b", body.clone().into()).await.expect_err("half of it is there");
        assert_eq!(error, Failure::new(Cause::Misstored, "of 4 bytes that were sent, 2 are stored"));
        assert_eq!(store.put("a/b", body.clone().into()).await, Ok(()));
        assert_eq!(store.get("a/b").await, Ok(body));
    }
}
