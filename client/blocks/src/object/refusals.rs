//! Refusals: decides which refusals are final. Until a store has served a request, each refusal is final, so wrong
//! settings fail at once. Afterwards the settings are known to be right, and a refusal may be that of a proxy or of a
//! store that restarts. Then only the store's own answer about the object is final.

use super::{Cause, ObjectError};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

#[derive(Debug, Default)]
pub struct Refusals {
    /// False: each refusal is final, as for a directory.
    are_doubted: bool,
    /// A put has succeeded. Keys that may read need not be allowed to write.
    has_written: AtomicBool,
    /// A request of any kind has succeeded.
    has_answered: AtomicBool,
}

impl Refusals {
    pub fn doubted() -> Refusals {
        Refusals { are_doubted: true, ..Refusals::default() }
    }

    /// Takes the settings for right, without a request.
    pub fn trust_settings(&self) {
        self.has_written.store(true, Relaxed);
        self.has_answered.store(true, Relaxed);
    }

    /// A request has succeeded.
    pub fn note_success(&self) {
        self.has_answered.store(true, Relaxed);
    }

    /// Whether a refusal is final only if it is the store's own.
    pub fn need_proof(&self) -> bool {
        self.are_doubted && self.has_answered.load(Relaxed)
    }

    /// The result of an attempt to put. A refusal that may pass is retried.
    pub fn of_put<T>(&self, result: Result<T, ObjectError>) -> Result<T, ObjectError> {
        if result.is_ok() {
            self.trust_settings();
        }
        let is_doubted = self.are_doubted && self.has_written.load(Relaxed);
        let may_pass = |cause: Cause| is_doubted && !cause.is_final_for_put();
        result.map_err(|failure| retried_if(may_pass, failure))
    }

    /// The same for any other request.
    pub fn of<T>(&self, result: Result<T, ObjectError>) -> Result<T, ObjectError> {
        if result.is_ok() {
            self.note_success();
        }
        result.map_err(|error| self.of_error(error))
    }

    /// The same for a request that has failed.
    pub fn of_error(&self, error: ObjectError) -> ObjectError {
        retried_if(|cause| self.need_proof() && cause.may_be_outage(), error)
    }
}

fn retried_if(may_pass: impl FnOnce(Cause) -> bool, error: ObjectError) -> ObjectError {
    let is_retried = error.cause().is_some_and(may_pass);
    match error {
        ObjectError::Refused(reason) if is_retried => ObjectError::Unavailable(reason),
        error => error,
    }
}
