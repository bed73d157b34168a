//! Immutable objects in any object store. Nothing here knows of blocks.
//! `open` builds the stack retry(verify(rotation(backend))), one wrapper for each concern. All are an `ObjectStore`.
//! Those below `RetryStore` make one attempt for each call.
//!
//! The folders build on each other in this order: `policy`, `http`, `credentials`, `backend`, and then `source`,
//! `export` and `checks`. `http/classify.rs` says what each answer of a store means.

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_common::wait::Wait;
use holdfast_daemon::task;
use policy::rates::Flow;
use std::fmt::Debug;
use std::ops::Range;
use std::time::Duration;

mod backend;
mod checks;
mod credentials;
pub mod export;
pub mod folders;
mod http;
mod open;
pub mod options;
pub mod permissions;
pub mod place;
mod policy;
pub mod privacy;
pub mod retry;
pub mod rotation;
mod settings;
mod sizes;
#[cfg(test)]
mod slow_deletes_test;
pub mod source;
pub mod spelling;

pub use crate::body::Body;
#[cfg(any(test, feature = "testing"))]
pub use backend::fault;
pub use backend::local::LocalStore;
pub use backend::refusing::refusing;
pub use checks::prove::prove;
pub use checks::{trial, tuning};
pub use credentials::machine::{ENDPOINT, record_endpoint};
pub use holdfast_common::object_error::{Cause, ObjectError, Outcome};
pub use http::batch;
pub use http::habits::{DELETES_BY_AGE, HARMFUL_RULES, KEEPS_VERSIONS};
pub use open::open_rotating;
pub use open::{open, with_bucket_in_host};
pub use policy::attempt::Attempt;
pub use policy::pending::PendingDeletes;
pub use policy::progress::{moves, pieces};
pub use policy::rates;
pub use policy::scheduler::Priority;
pub use settings::MACHINE;

/// The folder of a volume that has its blocks.
const BLOCKS_FOLDER: &str = "chunks";
/// Objects that `delete_all` should get at once.
pub const DELETE_ALL_MAX: usize = 256;
/// Parallel deletions of a store that deletes one object at a time. Few, because this is a background job.
const DELETES_MAX: usize = 8;

/// For work that takes milliseconds, in which a thread of the runtime would do nothing else.
pub(crate) async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ObjectError> {
    let done = task::spawn_for_store(work).await;
    done.map_err(|error| ObjectError::unavailable(format!("a thread failed: {error}")))
}

/// What there is of a range.
pub(crate) fn cut(bytes: &Bytes, range: Range<usize>) -> Bytes {
    let end = range.end.min(bytes.len());
    bytes.slice(range.start.min(end)..end)
}

/// What a read wants of an object.
#[derive(Clone, Debug)]
pub enum Extent {
    /// It has at most about `len` bytes.
    Whole {
        len: u64,
    },
    Range(Range<u64>),
}

/// Keys are relative to the volume's prefix. After a put has returned, the object is durable. An object never changes:
/// two puts of one key have the same bytes.
#[async_trait]
pub trait ObjectStore: Debug + Send + Sync + 'static {
    async fn put_body(&self, key: &str, body: Body) -> Result<(), ObjectError>;
    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), ObjectError> {
        self.put_body(key, bytes.into()).await
    }

    /// A conditional put, for writers that cannot be trusted to repeat the same bytes. False: the key has an object,
    /// which stays. Some stores ignore the condition, so try it before you rely on it.
    async fn put_new(&self, _key: &str, _body: Body) -> Result<bool, ObjectError> {
        Err(ObjectError::new(Cause::Unsupported, "a conditional PUT"))
    }
    /// As `put_new` where the store has conditions, and otherwise as `put_body`. It costs no more than a plain put.
    /// Under a limit of the rate, it takes turns with the other puts of its `flow`.
    async fn put_block(&self, key: &str, body: Body, _flow: Option<&Flow>) -> Result<bool, ObjectError> {
        self.put_body(key, body).await.map(|()| true)
    }
    /// Whether an object that can be read is whole and durable.
    fn has_atomic_puts(&self) -> bool {
        false
    }
    async fn get(&self, key: &str) -> Result<Bytes, ObjectError>;
    /// `range` begins inside the object. What is behind the object's end is left out, as HTTP does.
    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError>;
    /// `get` or `get_range`, with what deadlines, rates and the order of requests need to know.
    async fn read(&self, key: &str, extent: Extent, _priority: Priority<'_>) -> Result<Bytes, ObjectError> {
        match extent {
            Extent::Whole { .. } => self.get(key).await,
            Extent::Range(range) => self.get_range(key, range).await,
        }
    }
    /// Copies an object to another name, without the way through this machine if the store can do that.
    async fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        let bytes = self.get(from).await?;
        self.put(to, bytes).await
    }
    /// Size of an object, in bytes.
    async fn head(&self, key: &str) -> Result<u64, ObjectError>;
    /// Idempotent: a missing object is no error.
    async fn delete(&self, key: &str) -> Result<(), ObjectError>;
    /// Deletes some hundred objects. After an error, some of them may be left.
    async fn delete_all(&self, keys: &[String]) -> Result<(), ObjectError> {
        for some in keys.chunks(DELETES_MAX) {
            try_join_all(some.iter().map(|key| self.delete(key))).await?;
        }
        Ok(())
    }
    /// One attempt of `delete_all`. After an error, `pending` has all objects that may be left.
    async fn delete_pending(&self, pending: &PendingDeletes) -> Result<(), ObjectError> {
        self.delete_all(&pending.keys()).await
    }
    /// Keys and sizes (bytes) below a prefix. It must end at a whole path component; "" lists everything.
    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, ObjectError>;
    /// Whether `list` repeats its own requests. A long listing must not begin again because one page failed.
    fn lists_patiently(&self) -> bool {
        false
    }
    /// Whether puts are under way, and the last attempt has not failed. Then the store is only slow.
    fn is_uploading(&self) -> bool {
        false
    }
    /// For how long puts or reads have waited without progress. None: they do not wait.
    fn stall(&self) -> Option<Wait> {
        None
    }
    /// How long a read of `len` bytes takes on a free line, as far as it was measured.
    fn read_time(&self, _len: u64) -> Option<Duration> {
        None
    }
    /// What this store does with objects that costs money or loses data, as far as its replies have told. One sentence
    /// for each.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
    /// Reads the bucket's lifecycle rules and versioning for `warnings`, where the store and the keys allow that.
    async fn read_bucket_settings(&self) {}
    /// The same for the rules of a folder with backups, which lies directly below the bucket's URL.
    async fn read_backup_rules(&self, _folder: &str) {}
    /// Retries refusals from the first request on, as if the store had served one, and those of reads as those of puts.
    /// A program on a mount fails if a request is given up.
    fn trust_settings(&self) {}
    /// Creates the place for the volume's objects, if the store needs one. Only for new volumes and backups: if the
    /// place of an existing volume is missing, that is an error, and must not be repaired silently.
    async fn prepare(&self) -> Result<(), ObjectError> {
        Ok(())
    }
}
