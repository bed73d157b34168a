//! Pure: `ObjectError`, the one error of all object stores. Its variant says whether another attempt may succeed, and
//! its `Cause` says why this one has failed. Nothing depends on its text.

mod cause;

pub use cause::{Cause, Outcome};

use std::fmt::{self, Display};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Why an operation of an object store has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ObjectError {
    /// With the key.
    #[error("object {0} does not exist")]
    NotFound(String),
    /// Wrong credentials, a missing bucket or a refused request. A retry does not help.
    #[error(transparent)]
    Refused(Reason),
    /// The store did not answer, or not in time.
    #[error(transparent)]
    Unavailable(Reason),
    /// The store asks for a pause before the next request.
    #[error("{reason}")]
    Busy { reason: Reason, retry_after: Duration },
}

/// What is known of a failed request.
#[derive(Clone, Debug, thiserror::Error)]
pub struct Reason {
    /// None: only the variant of the error matters.
    cause: Option<Cause>,
    /// For people.
    detail: String,
    /// The error of a file system. That of an HTTP client may show credentials, so only its cleaned text is kept.
    source: Option<Arc<io::Error>>,
}

impl Reason {
    fn new(cause: Option<Cause>, detail: impl Display) -> Reason {
        Reason { cause, detail: detail.to_string(), source: None }
    }
}

impl Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.cause.map_or("", Cause::headline), self.detail)
    }
}

impl PartialEq for Reason {
    fn eq(&self, other: &Reason) -> bool {
        self.cause == other.cause && self.detail == other.detail
    }
}

impl Eq for Reason {}

impl ObjectError {
    /// The cause chooses the variant. The detail of a missing object is its key.
    pub fn new(cause: Cause, detail: impl Display) -> ObjectError {
        let reason = Reason::new(Some(cause), detail);
        match cause {
            Cause::Missing => ObjectError::NotFound(reason.detail),
            Cause::Throttled => ObjectError::Busy { reason, retry_after: Duration::ZERO },
            // A disk or a server that fails one read may serve the next one, so damage gets a round of retries.
            Cause::Corrupt => ObjectError::Unavailable(reason),
            _ if cause.outcome() == Outcome::Repeat => ObjectError::Unavailable(reason),
            _ => ObjectError::Refused(reason),
        }
    }

    pub fn refused(detail: impl Display) -> ObjectError {
        ObjectError::Refused(Reason::new(None, detail))
    }

    pub fn unavailable(detail: impl Display) -> ObjectError {
        ObjectError::Unavailable(Reason::new(None, detail))
    }

    pub fn busy(detail: impl Display, retry_after: Duration) -> ObjectError {
        ObjectError::Busy { reason: Reason::new(None, detail), retry_after }
    }

    /// The same detail with another cause.
    pub fn with_cause(self, cause: Cause) -> ObjectError {
        match self {
            ObjectError::NotFound(key) => ObjectError::new(cause, key),
            ObjectError::Refused(reason) | ObjectError::Unavailable(reason) | ObjectError::Busy { reason, .. } => {
                ObjectError::new(cause, reason.detail)
            }
        }
    }

    pub fn with_source(self, source: io::Error) -> ObjectError {
        self.map_reason(|reason| Reason { source: Some(Arc::new(source)), ..reason })
    }

    /// Adds to the detail, or cleans it. The key of a missing object stays.
    pub fn map_detail(self, change: impl FnOnce(&str) -> String) -> ObjectError {
        self.map_reason(|reason| Reason { detail: change(&reason.detail), ..reason })
    }

    fn map_reason(self, change: impl FnOnce(Reason) -> Reason) -> ObjectError {
        match self {
            ObjectError::NotFound(_) => self,
            ObjectError::Refused(reason) => ObjectError::Refused(change(reason)),
            ObjectError::Unavailable(reason) => ObjectError::Unavailable(change(reason)),
            ObjectError::Busy { reason, retry_after } => ObjectError::Busy { reason: change(reason), retry_after },
        }
    }

    pub fn cause(&self) -> Option<Cause> {
        match self {
            ObjectError::NotFound(_) => Some(Cause::Missing),
            ObjectError::Refused(reason) | ObjectError::Unavailable(reason) | ObjectError::Busy { reason, .. } => {
                reason.cause
            }
        }
    }

    pub fn is(&self, cause: Cause) -> bool {
        self.cause() == Some(cause)
    }

    /// Whether another attempt may succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(self, ObjectError::Unavailable(_) | ObjectError::Busy { .. })
    }

    pub fn is_refusal(&self) -> bool {
        matches!(self, ObjectError::Refused(_))
    }

    pub fn is_busy(&self) -> bool {
        matches!(self, ObjectError::Busy { .. })
    }

    /// Whether a put was refused because a disk or the bucket's quota is full.
    pub fn is_full(&self) -> bool {
        self.is(Cause::Full)
    }

    /// Whether the store is away. Otherwise the error is its own answer.
    pub fn is_outage(&self) -> bool {
        match self {
            ObjectError::NotFound(_) => false,
            ObjectError::Refused(_) => self.is(Cause::NoDirectory),
            ObjectError::Unavailable(_) | ObjectError::Busy { .. } => self.cause().is_none_or(Cause::is_outage),
        }
    }

    /// Whether a put was refused because of a limit for the size of a body.
    pub fn is_too_large(&self) -> bool {
        self.is(Cause::TooLarge)
    }

    /// Whether S3 or Azure has refused a read, because the object is in an archive.
    pub fn is_archived(&self) -> bool {
        self.is(Cause::Archived)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ClientError;
    use std::error::Error;

    #[test]
    fn no_text_makes_or_changes_a_cause() {
        let full = ObjectError::new(Cause::Full, "no room");
        assert_eq!(full.to_string(), "the store is full: no room");
        assert_eq!(ObjectError::refused(&full).cause(), None);
        assert_eq!(ObjectError::new(Cause::Denied, &full).cause(), Some(Cause::Denied));
        assert!(full.map_detail(|detail| format!("PUT a: {detail}")).is_full());
    }

    #[test]
    fn the_cause_and_the_source_survive_the_conversion_to_the_error_of_the_client() {
        let source = io::Error::from(io::ErrorKind::StorageFull);
        let error = ClientError::from(ObjectError::new(Cause::Full, "write a").with_source(source));
        assert_eq!(error.store_cause(), Some(Cause::Full));
        let source = error.source().and_then(Error::source).and_then(|it| it.downcast_ref::<Arc<io::Error>>());
        assert_eq!(source.map(|source| source.kind()), Some(io::ErrorKind::StorageFull));
    }
}
