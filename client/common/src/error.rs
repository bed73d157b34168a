//! ClientError: every failure below the FUSE adapter, with its errno and its exit code.

use holdfast_proto::FsErrno;

/// `Refused` is an answer. All others mean that the operation failed, or that its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    #[error("{0}")]
    Refused(#[from] FsErrno),
    /// The server ended our session. Writes that were not committed under it are lost.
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

/// The error and its causes on one line, without repetitions. Many crates leave the causes out of their Display.
pub fn with_causes(error: &dyn std::error::Error) -> String {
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
    text.split_whitespace().collect::<Vec<_>>().join(" ")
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

    #[test]
    fn only_wrong_usage_exits_with_two() {
        assert_eq!(ClientError::Usage(String::new()).exit_code(), 2);
        assert_eq!(ClientError::Failed(String::new()).exit_code(), 1);
        assert_eq!(ClientError::SessionLost.exit_code(), 1);
    }
}
