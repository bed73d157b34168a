//! Whoever has started the work: sees its progress and its notes, and answers its questions.

use holdfast_common::error::ClientError;
use std::io;

pub trait Operator: Send + Sync {
    /// Begins a part of the work, which has `len` steps if that is known.
    fn stage(&self, what: &'static str, len: Option<u64>) -> Box<dyn Stage>;

    /// Takes a result that is known before the work ends.
    fn tell(&self, line: &str);

    /// Takes a warning, or a note on how an option was understood.
    fn remark(&self, line: &str);

    /// Asks for a yes or a no.
    ///
    /// # Errors
    /// Nobody can answer.
    fn confirm(&self, question: &str) -> Result<bool, ClientError>;

    /// Asks for the secret of this name. None: nobody can answer.
    fn secret(&self, name: &str) -> Option<io::Result<String>>;
}

/// A part of the work. It ends when it is dropped.
pub trait Stage: Send + Sync {
    fn advance(&self, steps: u64);
}

/// Nobody watches. Notes go to the log, and questions have no answer.
#[derive(Clone, Copy, Debug)]
pub struct Unattended;

impl Operator for Unattended {
    fn stage(&self, _: &'static str, _: Option<u64>) -> Box<dyn Stage> {
        Box::new(Unattended)
    }

    fn tell(&self, line: &str) {
        tracing::info!("{line}");
    }

    fn remark(&self, line: &str) {
        tracing::warn!("{line}");
    }

    fn confirm(&self, question: &str) -> Result<bool, ClientError> {
        Err(ClientError::Usage(format!("nobody can answer: {question}")))
    }

    fn secret(&self, _: &str) -> Option<io::Result<String>> {
        None
    }
}

impl Stage for Unattended {
    fn advance(&self, _: u64) {}
}
