//! Conditions: whether a store takes conditional puts. Each put of a block has the condition, until the store has shown
//! that it refuses such puts and takes plain ones.

use super::access::Access;
use crate::object::{Body, Cause, ObjectError, Put, PutMode};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

/// After so many refusals in a row, no condition is sent any more.
const REFUSALS_MAX: usize = 3;

#[derive(Debug, Default)]
pub struct Conditions {
    refusals: AtomicUsize,
    have_worked: AtomicBool,
}

/// What the attempts of one put know of each other.
#[derive(Debug, Default)]
pub struct Attempts {
    /// The store has taken this put, but not its exact bytes. So the object is its own, and must be replaced.
    owns_object: AtomicBool,
    /// An attempt has ended without an answer of the store.
    may_have_stored: AtomicBool,
}

impl Attempts {
    /// Whether an earlier attempt has left an object. A store may refuse a condition by closing the connection while
    /// the body is sent, and then no retry would ever get an answer.
    pub async fn find_object(&self, access: &Access, key: &str) -> bool {
        self.may_have_stored.swap(true, Relaxed) && !self.owns_object.load(Relaxed) && access.head(key).await.is_ok()
    }
}

impl Conditions {
    /// Whether the next attempt of this put has the condition.
    pub fn applies_to(&self, attempts: &Attempts) -> bool {
        self.refusals.load(Relaxed) < REFUSALS_MAX && !attempts.owns_object.load(Relaxed)
    }

    /// One attempt.
    pub async fn put(&self, access: &Access, key: &str, body: &Body, attempts: &Attempts) -> Result<Put, ObjectError> {
        let plain = || access.put(key, body, PutMode::Replace);
        if !self.applies_to(attempts) {
            attempts.may_have_stored.store(false, Relaxed);
            return plain().await;
        }
        let result = match access.put(key, body, PutMode::CreateInPlace).await {
            Ok(put) => {
                self.refusals.store(0, Relaxed);
                self.have_worked.store(true, Relaxed);
                Ok(put)
            }
            Err(failure) if self.may_be_about_condition(&failure) => {
                plain().await.inspect(|_| _ = self.refusals.fetch_add(1, Relaxed))
            }
            Err(failure) => Err(failure),
        };
        match result.as_ref().err().and_then(|failure| failure.cause()) {
            // Some stores keep a body although they report it as damaged.
            Some(Cause::Misstored | Cause::DamagedBody) => attempts.owns_object.store(true, Relaxed),
            Some(Cause::Transient) | None => {}
            Some(_) => attempts.may_have_stored.store(false, Relaxed),
        }
        result
    }

    /// A refusal without an error code may also be that of a proxy whose store is away. A proxy that drops the header
    /// breaks the signature.
    fn may_be_about_condition(&self, failure: &ObjectError) -> bool {
        let is_unclear = matches!(failure.cause(), Some(Cause::Unsupported | Cause::Unexplained | Cause::WrongSecret));
        failure.is(Cause::Refused) || (is_unclear && !self.have_worked.load(Relaxed))
    }
}
