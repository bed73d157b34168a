//! What stands in for a store that could not be opened, in a client that may never need it.

use crate::object::{Body, ObjectError, ObjectStore};
use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

/// Refuses every request with this reason.
pub fn refusing(why: String) -> Arc<dyn ObjectStore> {
    Arc::new(Refusing(ObjectError::refused(why)))
}

#[derive(Debug)]
struct Refusing(ObjectError);

#[async_trait]
impl ObjectStore for Refusing {
    async fn put_body(&self, _: &str, _: Body) -> Result<(), ObjectError> {
        Err(self.0.clone())
    }

    async fn get(&self, _: &str) -> Result<Bytes, ObjectError> {
        Err(self.0.clone())
    }

    async fn get_range(&self, _: &str, _: Range<u64>) -> Result<Bytes, ObjectError> {
        Err(self.0.clone())
    }

    async fn head(&self, _: &str) -> Result<u64, ObjectError> {
        Err(self.0.clone())
    }

    async fn delete(&self, _: &str) -> Result<(), ObjectError> {
        Err(self.0.clone())
    }

    async fn list(&self, _: &str) -> Result<Vec<(String, u64)>, ObjectError> {
        Err(self.0.clone())
    }
}
