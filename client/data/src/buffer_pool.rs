//! Bounds the memory of written data: open buffers, blocks being uploaded, and blocks whose upload failed.

use holdfast_common::error::ClientError;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A share of the bound, given back when dropped. It moves with its bytes from the open buffer into the upload.
pub type Memory = OwnedSemaphorePermit;

#[derive(Debug)]
pub struct BufferPool {
    bytes: Arc<Semaphore>,
    bytes_max: usize,
}

impl BufferPool {
    pub fn new(bytes_max: usize) -> Self {
        let bytes_max = bytes_max.min(Semaphore::MAX_PERMITS);
        BufferPool { bytes: Arc::new(Semaphore::new(bytes_max)), bytes_max }
    }

    /// Takes `len` bytes if they are free.
    pub fn try_take(&self, len: u32) -> Option<Memory> {
        self.bytes.clone().try_acquire_many_owned(len).ok()
    }

    /// Waits for `len` bytes, first come, first served. `len` must not exceed the bound.
    ///
    /// # Errors
    /// The pool was closed, which does not happen during a mount.
    pub async fn take(&self, len: u32) -> Result<Memory, ClientError> {
        self.bytes
            .clone()
            .acquire_many_owned(len)
            .await
            .map_err(|_| ClientError::Unavailable("the mount is shutting down".into()))
    }

    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Bytes in use.
    pub fn used(&self) -> usize {
        self.bytes_max - self.bytes.available_permits()
    }
}
