//! Puts: tells a slow store from one that takes nothing. Whoever waits for an upload gives up only on the second.

use super::ObjectError;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

#[derive(Debug, Default)]
pub struct Puts {
    /// Also those that wait for their turn, or for their next attempt.
    running: AtomicUsize,
    /// Attempts that have failed or were given up, since the last one that has succeeded.
    failures: AtomicUsize,
}

/// Acts also when its future is dropped.
struct AtEnd<F: FnMut()>(F);

impl<F: FnMut()> Drop for AtEnd<F> {
    fn drop(&mut self) {
        self.0();
    }
}

impl Puts {
    pub fn are_moving(&self) -> bool {
        self.running.load(Relaxed) > 0 && self.failures.load(Relaxed) == 0
    }

    /// Runs a put with all its attempts.
    pub async fn whole<T>(&self, put: impl Future<Output = T>) -> T {
        self.running.fetch_add(1, Relaxed);
        let _end = AtEnd(|| _ = self.running.fetch_sub(1, Relaxed));
        put.await
    }

    pub async fn attempt(&self, put: impl Future<Output = Result<(), ObjectError>>) -> Result<(), ObjectError> {
        let failure = AtEnd(|| _ = self.failures.fetch_add(1, Relaxed));
        put.await?;
        std::mem::forget(failure);
        self.failures.store(0, Relaxed);
        Ok(())
    }
}
