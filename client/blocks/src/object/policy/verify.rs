//! VerifyStore: after each put, checks that the store has the whole object. Some stores report success too early, such
//! as a WebDAV server or a proxy. This wrapper is below the retries, so a missing object is put again.
//!
//! The check costs one HEAD request for each block, and compares lengths, not bytes. `verify_puts` is on for WebDAV. It
//! is off for S3, Google and Azure, which promise that an acknowledged object can be read.

use super::rates::Flow;
use crate::object::{Body, Cause, ObjectError, ObjectStore, PendingDeletes};
use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

#[derive(Debug)]
pub struct VerifyStore {
    inner: Arc<dyn ObjectStore>,
}

impl VerifyStore {
    pub fn new(inner: Arc<dyn ObjectStore>) -> Self {
        VerifyStore { inner }
    }

    async fn verify(&self, key: &str, len: u64) -> Result<(), ObjectError> {
        match self.inner.head(key).await {
            Ok(found) if found == len => Ok(()),
            Ok(found) => {
                Err(ObjectError::new(Cause::Misstored, format!("of {len} bytes that were sent, {found} are stored")))
            }
            Err(failure) if failure.is(Cause::Missing) => {
                Err(ObjectError::unavailable("the store reported success, but does not have the object"))
            }
            Err(error) => Err(error),
        }
    }
}

/// `copy` goes through this machine, so that the copy is verified.
#[async_trait]
impl ObjectStore for VerifyStore {
    async fn put_body(&self, key: &str, body: Body) -> Result<(), ObjectError> {
        let len = body.len() as u64;
        self.inner.put_body(key, body).await?;
        self.verify(key, len).await
    }

    async fn put_new(&self, key: &str, body: Body) -> Result<bool, ObjectError> {
        let len = body.len() as u64;
        let is_new = self.inner.put_new(key, body).await?;
        if is_new {
            self.verify(key, len).await?;
        }
        Ok(is_new)
    }

    async fn put_block(&self, key: &str, body: Body, flow: Option<&Flow>) -> Result<bool, ObjectError> {
        let len = body.len() as u64;
        let is_new = self.inner.put_block(key, body, flow).await?;
        if is_new {
            self.verify(key, len).await?;
        }
        Ok(is_new)
    }

    async fn get(&self, key: &str) -> Result<Bytes, ObjectError> {
        self.inner.get(key).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        self.inner.get_range(key, range).await
    }

    async fn head(&self, key: &str) -> Result<u64, ObjectError> {
        self.inner.head(key).await
    }

    async fn delete(&self, key: &str) -> Result<(), ObjectError> {
        self.inner.delete(key).await
    }

    async fn delete_pending(&self, pending: &PendingDeletes) -> Result<(), ObjectError> {
        self.inner.delete_pending(pending).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, ObjectError> {
        self.inner.list(prefix).await
    }

    fn lists_patiently(&self) -> bool {
        self.inner.lists_patiently()
    }

    fn warnings(&self) -> Vec<String> {
        self.inner.warnings()
    }

    async fn prepare(&self) -> Result<(), ObjectError> {
        self.inner.prepare().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::LocalStore;
    use crate::object::backend::fault::FaultStore;

    #[tokio::test]
    async fn a_put_that_was_lost_or_cut_short_is_no_success() {
        let dir = tempfile::tempdir().expect("tempdir");
        let local = LocalStore::new(dir.path().to_path_buf(), false);
        let fault = Arc::new(FaultStore::new(Arc::new(local)));
        let store = VerifyStore::new(fault.clone());
        store.prepare().await.expect("prepare");
        let body = Bytes::from_static(b"abcd");
        fault.set(|faults| faults.put_lost_next = 1);
        let error = store.put("a/b", body.clone()).await.expect_err("nothing is there");
        assert_eq!(error, ObjectError::unavailable("the store reported success, but does not have the object"));
        fault.set(|faults| faults.put_short_next = 1);
        let error = store.put("a/b", body.clone()).await.expect_err("half of it is there");
        assert_eq!(error, ObjectError::new(Cause::Misstored, "of 4 bytes that were sent, 2 are stored"));
        assert_eq!(store.put("a/b", body.clone()).await, Ok(()));
        assert_eq!(store.get("a/b").await, Ok(body));
    }
}
