//! The bytes of a write. Most writes end before their FUSE callback returns, so they go from the request's buffer
//! straight into their block. Only a write that has to wait is copied.
//!
//! Invariant: borrowed bytes are read only under their lock, and the lender replaces them under it before it returns.

use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;

enum Source {
    Owned(Bytes),
    /// Really lives only as long as its `Loan`.
    Borrowed(&'static [u8]),
}

pub struct Payload {
    source: Arc<Mutex<Source>>,
    len: usize,
}

/// Ends the borrow when it is dropped, also in a panic.
struct Loan(Arc<Mutex<Source>>);

impl Drop for Loan {
    fn drop(&mut self) {
        let mut source = self.0.lock();
        if let Source::Borrowed(bytes) = *source {
            let is_in_use = Arc::strong_count(&self.0) > 1;
            *source = Source::Owned(if is_in_use { Bytes::copy_from_slice(bytes) } else { Bytes::new() });
        }
    }
}

impl From<Bytes> for Payload {
    fn from(bytes: Bytes) -> Payload {
        Payload { len: bytes.len(), source: Arc::new(Mutex::new(Source::Owned(bytes))) }
    }
}

impl Payload {
    /// Copies the bytes only if their payload outlives `work`.
    pub fn lend<T>(bytes: &[u8], work: impl FnOnce(Payload) -> T) -> T {
        // SAFETY: the loan removes the reference before this function returns, and `with` does not let it escape.
        let borrowed = unsafe { std::slice::from_raw_parts(bytes.as_ptr(), bytes.len()) };
        let loan = Loan(Arc::new(Mutex::new(Source::Borrowed(borrowed))));
        work(Payload { source: loan.0.clone(), len: bytes.len() })
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
    }

    pub fn with<T>(&self, read: impl FnOnce(&[u8]) -> T) -> T {
        match &*self.source.lock() {
            Source::Owned(bytes) => read(&bytes[..self.len]),
            Source::Borrowed(bytes) => read(&bytes[..self.len]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_copied_only_when_their_payload_outlives_the_loan() {
        let mut request = vec![1, 2, 3];
        let mut waiting = Payload::lend(&request, |payload| {
            assert_eq!(payload.with(<[u8]>::as_ptr), request.as_ptr());
            payload
        });
        request.fill(0);
        waiting.truncate(2);
        assert_eq!(waiting.with(<[u8]>::to_vec), [1, 2]);
    }
}
