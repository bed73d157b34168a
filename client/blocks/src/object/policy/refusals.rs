//! Refusals: decides which refusals are final. Until a store has served a request, each refusal is final, so wrong
//! settings fail at once. Afterwards the settings are known to be right, and a refusal may be that of a proxy or of a
//! store that restarts. Then only the store's own answer about the object is final. Where a program would fail, even
//! that answer gets one round of retries: a change of keys or of a policy denies requests for a moment.

use crate::object::{Cause, ObjectError, Outcome};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The kinds of request whose refusals differ in their retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    Put,
    Read,
    Other,
}

#[derive(Debug, Default)]
pub struct Refusals {
    /// False: each refusal is final, as for a directory.
    are_doubted: bool,
    /// A put has succeeded. Keys that may read need not be allowed to write.
    has_written: AtomicBool,
    /// A request of any kind has succeeded.
    has_answered: AtomicBool,
    /// Programs read through this store. A command, which may try keys or expect a denial, gets the refusal at once.
    serves_programs: AtomicBool,
    /// Replies that have asked for new credentials.
    refused_tokens: AtomicU64,
}

impl Refusals {
    pub fn doubted() -> Refusals {
        Refusals { are_doubted: true, ..Refusals::default() }
    }

    /// Takes the settings for right, without a request.
    pub fn trust_settings(&self) {
        self.has_written.store(true, Relaxed);
        self.has_answered.store(true, Relaxed);
        self.serves_programs.store(true, Relaxed);
    }

    /// A request has succeeded.
    pub fn note_success(&self) {
        self.has_answered.store(true, Relaxed);
    }

    /// The store has refused a request for its credentials, so a cached token must be dropped.
    pub fn note_refused_token(&self) {
        self.refused_tokens.fetch_add(1, Relaxed);
    }

    pub fn refused_token_count(&self) -> u64 {
        self.refused_tokens.load(Relaxed)
    }

    /// Whether a refusal is final only if it is the store's own.
    pub fn need_proof(&self) -> bool {
        self.are_doubted && self.has_answered.load(Relaxed)
    }

    /// The result of an attempt. A refusal that may pass becomes an error that is retried.
    pub fn of<T>(&self, request: Request, result: Result<T, ObjectError>) -> Result<T, ObjectError> {
        if result.is_ok() {
            self.note_success();
            if request == Request::Put {
                self.has_written.store(true, Relaxed);
            }
        }
        result.map_err(|error| self.of_failure(request, error))
    }

    /// The same for a failure of `Request::Other`.
    pub fn of_error(&self, error: ObjectError) -> ObjectError {
        self.of_failure(Request::Other, error)
    }

    fn of_failure(&self, request: Request, error: ObjectError) -> ObjectError {
        let is_retried = self.need_proof() && error.cause().is_some_and(|cause| self.may_pass(request, cause));
        match error {
            ObjectError::Refused(reason) if is_retried => ObjectError::Unavailable(reason),
            error => error,
        }
    }

    /// For a store that has served a request.
    fn may_pass(&self, request: Request, cause: Cause) -> bool {
        let has_worked = request != Request::Put || self.has_written.load(Relaxed);
        match (cause.outcome(), cause) {
            (Outcome::Done | Outcome::Full | Outcome::Damaged, _) => false,
            (Outcome::Repeat | Outcome::NewCredentials, _) => true,
            // A mount waits for it, and a command must not wait for a folder that nobody has made yet.
            (Outcome::Wait, Cause::NoDirectory) => false,
            (Outcome::Wait, _) => has_worked,
            (Outcome::Refused, Cause::TooLarge | Cause::OtherRegion | Cause::Archived) => false,
            // A store that starts may not have loaded its buckets and keys yet.
            (Outcome::Refused, Cause::NoBucket | Cause::UnknownKey) => has_worked,
            (Outcome::Refused, _) => match request {
                Request::Put => has_worked,
                Request::Read => self.serves_programs.load(Relaxed),
                Request::Other => false,
            },
        }
    }
}
