//! Pure: the error of a request, below the released traits. Retries decide by its fields, and never by its text.

use super::{Cause, ObjectError};
use std::fmt::{self, Display};
use std::time::Duration;

/// Keeps only the text of its source, from which `Cleaner` can remove credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Failure {
    /// None: nothing but `retry` depends on it.
    pub cause: Option<Cause>,
    pub retry: Retry,
    /// For people. Of a missing object, its key.
    pub detail: String,
}

/// Whether another attempt may succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    Never,
    Soon,
    /// The store is busy, and asks for this pause.
    After(Duration),
}

impl Failure {
    pub fn new(cause: Cause, detail: impl Display) -> Failure {
        let retry = match cause {
            Cause::Throttled => Retry::After(Duration::ZERO),
            Cause::Transient | Cause::DamagedBody | Cause::Misstored | Cause::PortClosed => Retry::Soon,
            _ => Retry::Never,
        };
        Failure { cause: Some(cause), retry, detail: detail.to_string() }
    }

    pub fn refused(detail: impl Display) -> Failure {
        Failure { cause: None, retry: Retry::Never, detail: detail.to_string() }
    }

    pub fn unavailable(detail: impl Display) -> Failure {
        Failure { cause: None, retry: Retry::Soon, detail: detail.to_string() }
    }

    pub fn is(&self, cause: Cause) -> bool {
        self.cause == Some(cause)
    }

    /// Final, and not because the object is missing.
    pub fn is_refusal(&self) -> bool {
        self.retry == Retry::Never && !self.is(Cause::Missing)
    }

    pub fn is_busy(&self) -> bool {
        matches!(self.retry, Retry::After(_))
    }

    /// Adds to the detail, or cleans it. The key of a missing object stays.
    pub fn map_detail(self, change: impl FnOnce(&str) -> String) -> Failure {
        if self.is(Cause::Missing) { self } else { Failure { detail: change(&self.detail), ..self } }
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        ObjectError::from(self.clone()).fmt(f)
    }
}

impl From<Failure> for ObjectError {
    fn from(failure: Failure) -> ObjectError {
        let message = format!("{}{}", failure.cause.map_or("", Cause::headline), failure.detail);
        match failure.retry {
            Retry::Never if failure.is(Cause::Missing) => ObjectError::NotFound(message),
            Retry::Never => ObjectError::Refused(message),
            Retry::Soon => ObjectError::Unavailable(message),
            Retry::After(retry_after) => ObjectError::Busy { reason: message, retry_after },
        }
    }
}

/// For errors of a directory, of a proxy, and of other people's stores. The way back gives the same error.
impl From<ObjectError> for Failure {
    fn from(error: ObjectError) -> Failure {
        match error {
            ObjectError::NotFound(key) => Failure::new(Cause::Missing, key),
            ObjectError::Refused(message) => Failure::refused(message),
            ObjectError::Unavailable(message) => Failure::unavailable(message),
            ObjectError::Busy { reason, retry_after } => {
                Failure { cause: None, retry: Retry::After(retry_after), detail: reason }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_another_store_passes_unchanged_and_its_text_decides_nothing() {
        let text = Failure::new(Cause::NoBucket, "b").to_string();
        let busy = ObjectError::Busy { reason: text.clone(), retry_after: Duration::from_secs(3) };
        let others = [ObjectError::NotFound, ObjectError::Refused, ObjectError::Unavailable];
        for error in others.map(|variant| variant(text.clone())).into_iter().chain([busy]) {
            let failure = Failure::from(error.clone());
            assert!(!failure.is(Cause::NoBucket));
            assert_eq!(ObjectError::from(failure), error);
        }
    }
}
