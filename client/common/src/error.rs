//! `ClientError`: every failure below the FUSE adapter, with its errno and its exit code. It is released, and has room
//! only for a message. So an inner step returns `Failed`, which keeps its source, and `?` converts that at the edge.

use holdfast_proto::FsErrno;
use std::error::Error;
use std::fmt::Display;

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
    Object(String),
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
}

impl ClientError {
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
            | ClientError::Failed(_) => FsErrno::Io,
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
            | ClientError::Failed(_) => 1,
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

impl From<Failed> for ClientError {
    fn from(failed: Failed) -> ClientError {
        ClientError::Failed(chain(&failed))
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
        assert!(failed.source().is_some_and(|source| source.is::<Transport>()));
        let message = "/two  spaces: transport error: the port is taken";
        assert_eq!(ClientError::from(failed), ClientError::Failed(message.to_owned()));
    }

    #[test]
    fn only_wrong_usage_exits_with_two() {
        assert_eq!(ClientError::Usage(String::new()).exit_code(), 2);
        assert_eq!(ClientError::Failed(String::new()).exit_code(), 1);
        assert_eq!(ClientError::SessionLost.exit_code(), 1);
    }
}
