//! `ClientError`: every failure below the FUSE adapter, with its errno and its exit code. Code decides by its variant
//! and by the cause of a store's error, never by its text.

use crate::object_error::{Cause, ObjectError};
use holdfast_proto::FsErrno;
use std::error::Error;
use std::fmt::Display;
use std::sync::Arc;

/// `Refused` is an answer. All others mean that the operation failed, or that its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    #[error("{0}")]
    Refused(#[from] FsErrno),
    /// The server ended our session. A change that fails with this has not happened.
    #[error("the session with the metadata cluster was lost")]
    SessionLost,
    /// No answer came before the deadline.
    #[error("metadata cluster: {0}")]
    Unavailable(String),
    /// The other side broke the protocol, or uses another version of it.
    #[error("protocol: {0}")]
    Protocol(String),
    /// The object store failed after all retries.
    #[error("object store: {0}")]
    Object(#[source] Box<ObjectError>),
    /// A block is missing, or its checksum is wrong.
    #[error("damaged data: {0}")]
    Damaged(String),
    /// A block is missing, and may still come from the stage of the mount that wrote it.
    #[error("damaged data: {0}")]
    NotUploaded(String),
    /// Wrong usage: a flag, a URL or a configuration. The message says what to do.
    #[error("{0}")]
    Usage(String),
    /// Correct usage, but it cannot be done now. The message says what to do.
    #[error("{0}")]
    Failed(String),
    /// The same because of another error.
    #[error("{}", chain(&**.0))]
    Caused(#[source] Arc<Failed>),
    /// Unsaved data that nobody waited for was dropped, because the cluster cannot order it among later changes.
    #[error("another client has changed the file before its data was saved, and may have overwritten that data")]
    Superseded,
    /// The cluster has not taken what `--writeback` had answered.
    #[error("operations that this mount had answered are lost")]
    WritebackLost,
}

impl ClientError {
    /// A failure of the store that has no `Cause`.
    pub fn store(message: impl Display) -> ClientError {
        ObjectError::refused(message).into()
    }

    /// None: it is no error of a store, or has no cause.
    pub fn store_cause(&self) -> Option<Cause> {
        let ClientError::Object(error) = self else { return None };
        ObjectError::cause(error)
    }

    /// The errno that an application sees.
    pub fn errno(&self) -> FsErrno {
        match self {
            ClientError::Refused(errno) => *errno,
            ClientError::SessionLost
            | ClientError::Unavailable(_)
            | ClientError::Protocol(_)
            | ClientError::Object(_)
            | ClientError::Damaged(_)
            | ClientError::NotUploaded(_)
            | ClientError::Failed(_)
            | ClientError::Caused(_)
            | ClientError::Superseded
            | ClientError::WritebackLost => FsErrno::Io,
            ClientError::Usage(_) => FsErrno::Inval,
        }
    }

    /// Exit code of the command line: 1 for a failure, 2 for wrong usage.
    pub fn exit_code(&self) -> u8 {
        match self {
            ClientError::Usage(_) => 2,
            ClientError::Refused(_)
            | ClientError::SessionLost
            | ClientError::Unavailable(_)
            | ClientError::Protocol(_)
            | ClientError::Object(_)
            | ClientError::Damaged(_)
            | ClientError::NotUploaded(_)
            | ClientError::Failed(_)
            | ClientError::Caused(_)
            | ClientError::Superseded
            | ClientError::WritebackLost => 1,
        }
    }
}

/// A step that has failed because of another error.
#[derive(Debug, thiserror::Error)]
#[error("{context}: {source}")]
pub struct Failed {
    /// What was being done, or to which file.
    context: String,
    source: Box<dyn Error + Send + Sync>,
}

impl Failed {
    pub fn new(context: impl Display, source: impl Into<Box<dyn Error + Send + Sync>>) -> Failed {
        Failed { context: context.to_string(), source: source.into() }
    }
}

impl PartialEq for Failed {
    fn eq(&self, other: &Failed) -> bool {
        chain(self) == chain(other)
    }
}

impl Eq for Failed {}

impl From<Failed> for ClientError {
    fn from(failed: Failed) -> ClientError {
        ClientError::Caused(Arc::new(failed))
    }
}

impl From<ObjectError> for ClientError {
    fn from(error: ObjectError) -> ClientError {
        ClientError::Object(Box::new(error))
    }
}

/// Says of an error what was being done, or to which file.
pub trait Context<T> {
    /// # Errors
    /// The error of `self`, as the source.
    fn context(self, context: impl Display) -> Result<T, Failed>;
}

impl<T, E: Into<Box<dyn Error + Send + Sync>>> Context<T> for Result<T, E> {
    fn context(self, context: impl Display) -> Result<T, Failed> {
        self.map_err(|source| Failed::new(context, source))
    }
}

/// The error and its causes on one line, without repetitions.
pub fn with_causes(error: &dyn Error) -> String {
    chain(error).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Many crates leave the causes of an error out of its Display.
fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let line = inner.to_string();
        if !text.contains(&line) {
            text.push_str(": ");
            text.push_str(&line);
        }
        cause = inner.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_keeps_its_own_errno_and_a_failure_is_eio() {
        for &errno in FsErrno::ALL {
            assert_eq!(ClientError::Refused(errno).errno(), errno);
        }
        assert_eq!(ClientError::SessionLost.errno(), FsErrno::Io);
        assert_eq!(ClientError::Usage(String::new()).errno(), FsErrno::Inval);
    }

    #[derive(Debug, thiserror::Error)]
    #[error("transport error")]
    struct Transport(#[source] std::io::Error);

    #[test]
    fn a_failed_step_keeps_its_source_and_its_message_names_each_cause_once() {
        let source = Transport(std::io::Error::other("the port is taken"));
        let failed = Err::<(), _>(source).context("/two  spaces").expect_err("an error");
        let error = ClientError::from(failed);
        assert!(error.source().and_then(Error::source).is_some_and(|source| source.is::<Transport>()));
        assert_eq!(error.to_string(), "/two  spaces: transport error: the port is taken");
    }

    #[test]
    fn only_wrong_usage_exits_with_two() {
        assert_eq!(ClientError::Usage(String::new()).exit_code(), 2);
        assert_eq!(ClientError::Failed(String::new()).exit_code(), 1);
        assert_eq!(ClientError::SessionLost.exit_code(), 1);
    }
}
