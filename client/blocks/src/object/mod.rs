//! Immutable objects in any object store. Nothing here knows of blocks.
//! A `Backend` has seven requests, and makes one attempt for each call. A `Store` adds the one policy, and `open` makes
//! both from the settings of a volume.
//!
//! The folders build on each other in this order: `policy`, `http`, `credentials`, `backend`, `store`, and then
//! `source`, `export` and `checks`. `http/classify.rs` says what each answer of a store means.

use bytes::Bytes;
use holdfast_daemon::process::task;
use std::ops::Range;

mod backend;
mod checks;
mod credentials;
pub mod export;
pub mod folders;
mod http;
mod interface;
mod open;
pub mod options;
pub mod permissions;
pub mod place;
mod policy;
pub mod privacy;
pub mod rotation;
mod settings;
mod sizes;
pub mod source;
pub mod spelling;
mod store;

pub use crate::body::Body;
pub use backend::local::LocalStore;
#[cfg(any(test, feature = "testing"))]
pub use backend::{fault, memory::MemoryStore};
pub use checks::prove::prove;
pub use checks::{trial, tuning};
pub use credentials::machine::{ENDPOINT, record_endpoint};
pub use holdfast_common::object_error::{Cause, ObjectError, Outcome};
pub use http::batch;
pub use http::bucket_warnings::{DELETES_BY_AGE, HARMFUL_RULES, KEEPS_VERSIONS};
pub use interface::{Backend, NotDeleted, Object, Page, PageToken, Put, PutMode};
pub use open::open_rotating;
pub use open::{open, with_bucket_in_host};
pub use policy::Policy;
pub use policy::attempt::Attempt;
pub use policy::backoff::RetryPolicy;
pub use policy::progress::{moves, pieces};
pub use policy::rates;
pub use policy::scheduler::Priority;
pub use settings::MACHINE;
pub use store::{Answer, Guard, Pages, Store, refusing};

/// The folder of a volume that has its blocks.
const BLOCKS_FOLDER: &str = "chunks";
/// Objects that `delete_all` should get at once.
pub const DELETE_ALL_MAX: usize = 256;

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
