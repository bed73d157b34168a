//! What stands in for a store that could not be opened, in a client that may never need it.

use crate::object::interface::{Backend, NotDeleted, Page, PageToken, Put, PutMode};
use crate::object::{Body, ObjectError, Store};
use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

/// Refuses every request with this reason.
pub fn refusing(why: String) -> Store {
    Store::without_retries(Arc::new(Refusing(ObjectError::refused(why))))
}

#[derive(Debug)]
struct Refusing(ObjectError);

#[async_trait]
impl Backend for Refusing {
    async fn put(&self, _: &str, _: Body, _: PutMode) -> Result<Put, ObjectError> {
        Err(self.0.clone())
    }

    async fn get(&self, _: &str, _: Option<Range<u64>>) -> Result<Bytes, ObjectError> {
        Err(self.0.clone())
    }

    async fn head(&self, _: &str) -> Result<u64, ObjectError> {
        Err(self.0.clone())
    }

    async fn list_page(&self, _: &str, _: Option<&PageToken>) -> Result<Page, ObjectError> {
        Err(self.0.clone())
    }

    async fn delete(&self, _: &[String]) -> Result<Option<NotDeleted>, ObjectError> {
        Err(self.0.clone())
    }

    async fn copy(&self, _: &str, _: &str) -> Result<(), ObjectError> {
        Err(self.0.clone())
    }

    async fn prepare(&self) -> Result<(), ObjectError> {
        Err(self.0.clone())
    }
}
