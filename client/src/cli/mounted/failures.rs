//! The failures of a command that goes on behind them.

use holdfast_common::error::ClientError;
use holdfast_daemon::logging::journal;

/// The failures of a command that goes on behind them, as rm(1) and cp(1) do. Each gets its line on stderr.
#[derive(Debug, Default)]
pub struct Failures {
    last: Option<ClientError>,
}

impl Failures {
    pub fn add(&mut self, error: ClientError) {
        if let Some(earlier) = self.last.replace(error) {
            journal::print_error(&format!("holdfast: {}", earlier.to_string().replace('\n', " ")));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.last.is_none()
    }

    /// # Errors
    /// The last failure, which is not printed yet.
    pub fn end(self) -> Result<(), ClientError> {
        self.last.map_or(Ok(()), Err)
    }
}
