//! Access: one attempt of a request, with the newest credentials, and with the check after a put.
//!
//! Some stores report the success of a put too early, such as a WebDAV server or a proxy. The check costs one HEAD
//! request, and compares lengths, not bytes. It is part of the attempt, so a missing object is put again. `verify_puts`
//! is on for WebDAV. It is off for S3, Google and Azure, which promise that an acknowledged object can be read.

use crate::object::rotation::Rotation;
use crate::object::{Backend, Body, Cause, ObjectError, Outcome, Put, PutMode};
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

#[derive(Debug)]
pub struct Access {
    /// With the credentials that the store was opened with.
    pub first: Arc<dyn Backend>,
    /// None: the credentials never change.
    pub rotation: Option<Arc<Rotation>>,
    pub verifies_puts: bool,
}

impl Access {
    fn backend(&self) -> Arc<dyn Backend> {
        let rotated = self.rotation.as_ref().and_then(|rotation| rotation.backend());
        rotated.unwrap_or_else(|| self.first.clone())
    }

    /// Repeats a refused request at once if there are other credentials by now.
    pub async fn run<T, F>(&self, request: impl Fn(Arc<dyn Backend>) -> F) -> Result<T, ObjectError>
    where
        F: Future<Output = Result<T, ObjectError>>,
    {
        let used = self.backend();
        let result = request(used.clone()).await;
        let is_refused = result.as_ref().is_err_and(may_need_credentials);
        let Some(rotation) = self.rotation.as_ref().filter(|_| is_refused) else { return result };
        rotation.refresh().await;
        let newest = self.backend();
        if Arc::ptr_eq(&used, &newest) { result } else { request(newest).await }
    }

    pub async fn put(&self, key: &str, body: &Body, mode: PutMode) -> Result<Put, ObjectError> {
        let put = self.run(|backend| async move { backend.put(key, body.clone(), mode).await }).await?;
        if put == Put::Stored && self.verifies_puts {
            self.verify(key, body.len() as u64).await?;
        }
        Ok(put)
    }

    async fn verify(&self, key: &str, len: u64) -> Result<(), ObjectError> {
        match self.head(key).await {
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

    pub async fn get(&self, key: &str, range: &Option<Range<u64>>) -> Result<Bytes, ObjectError> {
        let read = self.run(|backend| async move { backend.get(key, range.clone()).await }).await;
        match &self.rotation {
            Some(rotation) => read.map_err(|error| rotation.as_missing(key, error)),
            None => read,
        }
    }

    pub async fn head(&self, key: &str) -> Result<u64, ObjectError> {
        let size = self.run(|backend| async move { backend.head(key).await }).await;
        // A reply to HEAD has no error code, so only a read tells a denial from other refusals.
        let is_limited = || self.rotation.as_ref().is_some_and(|rotation| rotation.is_limited());
        if size.as_ref().is_err_and(ObjectError::is_refusal) && is_limited() {
            self.get(key, &Some(0..1)).await?;
        }
        size
    }

    /// The copy goes through this machine if it must be verified, or if the store refuses to make it.
    pub async fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        if !self.verifies_puts {
            let copied = self.run(|backend| async move { backend.copy(from, to).await }).await;
            if !copied.as_ref().is_err_and(ObjectError::is_refusal) {
                return copied;
            }
        }
        let bytes = self.get(from, &None).await?;
        self.put(to, &bytes.into(), PutMode::Replace).await.map(drop)
    }
}

fn may_need_credentials(error: &ObjectError) -> bool {
    error.is_refusal() || error.cause().map(Cause::outcome) == Some(Outcome::NewCredentials)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::MemoryStore;
    use crate::object::backend::fault::FaultStore;

    #[tokio::test]
    async fn a_put_that_was_lost_or_cut_short_is_no_success() {
        let fault = Arc::new(FaultStore::new(Arc::new(MemoryStore::default())));
        let access = Access { first: fault.clone(), rotation: None, verifies_puts: true };
        let body = Body::from(Bytes::from_static(b"abcd"));
        let put = || access.put("a/b", &body, PutMode::Replace);
        fault.set(|faults| faults.put_lost_next = 1);
        let error = put().await.expect_err("nothing is there");
        assert_eq!(error, ObjectError::unavailable("the store reported success, but does not have the object"));
        fault.set(|faults| faults.put_short_next = 1);
        let error = put().await.expect_err("half of it is there");
        assert_eq!(error, ObjectError::new(Cause::Misstored, "of 4 bytes that were sent, 2 are stored"));
        assert_eq!(put().await, Ok(Put::Stored));
        assert_eq!(access.get("a/b", &None).await, Ok(body.bytes));
    }
}
