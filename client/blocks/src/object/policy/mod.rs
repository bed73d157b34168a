//! When a request is sent, repeated, hedged or given up. Nothing here knows a protocol.

pub mod addresses;
pub mod attempt;
pub mod backoff;
pub mod deletions;
pub mod pace;
pub mod progress;
pub mod rates;
pub mod refusals;
pub mod requests;
pub mod scheduler;
pub mod transfers;

use backoff::RetryPolicy;
use rates::Rates;
use std::sync::Arc;

/// How a `Store` uses its backend.
#[derive(Clone, Debug)]
pub struct Policy {
    /// None: each request gets one attempt, without a limit of time.
    pub retries: Option<RetryPolicy>,
    /// Requests in flight.
    pub requests_max: usize,
    /// Other stores may share them.
    pub rates: Arc<Rates>,
    /// Objects that one request deletes.
    pub batch_max: usize,
    /// Each put is followed by a request for the size of its object.
    pub verifies_puts: bool,
    /// A put that is cut off leaves the object as it was, so two puts of a block may run at the same time.
    pub has_atomic_puts: bool,
    /// The objects are files below a real directory, which is missing while its disk is not mounted.
    pub has_folder: bool,
}

impl Default for Policy {
    fn default() -> Policy {
        Policy {
            retries: Some(RetryPolicy::default()),
            requests_max: 64,
            rates: Arc::default(),
            batch_max: 1,
            verifies_puts: false,
            has_atomic_puts: false,
            has_folder: false,
        }
    }
}
