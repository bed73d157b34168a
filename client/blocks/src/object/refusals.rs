//! Refusals: decides which refusals are final. Until a store has served a request, each refusal is final, so wrong
//! settings fail at once. Afterwards the settings are known to be right, and a refusal may be that of a proxy or of a
//! store that restarts. Then only the store's own answer about the object is final.

use super::{ObjectError, verdict};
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

    /// The result of an attempt to put. A refusal that may pass becomes `Unavailable`.
    pub fn of_put(&self, result: Result<(), ObjectError>) -> Result<(), ObjectError> {
        if result.is_ok() {
            self.trust_settings();
        }
        let is_doubted = self.are_doubted && self.has_written.load(Relaxed);
        match result {
            Err(ObjectError::Refused(why)) if is_doubted && verdict::put_may_pass(&why) => {
                Err(ObjectError::Unavailable(why))
            }
            other => other,
        }
    }

    /// The same for any other request.
    pub fn of<T>(&self, result: Result<T, ObjectError>) -> Result<T, ObjectError> {
        if result.is_ok() {
            self.has_answered.store(true, Relaxed);
        }
        let is_doubted = self.are_doubted && self.has_answered.load(Relaxed);
        match result {
            Err(ObjectError::Refused(why)) if is_doubted && verdict::refusal_may_pass(&why) => {
                Err(ObjectError::Unavailable(why))
            }
            other => other,
        }
    }
}
