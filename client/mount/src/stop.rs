//! SIGTERM and SIGINT, which ask a command to finish its work and end.

use holdfast_common::error::ClientError;
use tokio::signal::unix::{Signal, SignalKind, signal};

pub struct Stop {
    term: Signal,
    int: Signal,
}

impl Stop {
    /// # Errors
    /// Failed, if the signal handlers cannot be installed.
    pub fn listen() -> Result<Stop, ClientError> {
        let failed = |error: std::io::Error| ClientError::Failed(format!("cannot listen for signals: {error}"));
        Ok(Stop {
            term: signal(SignalKind::terminate()).map_err(failed)?,
            int: signal(SignalKind::interrupt()).map_err(failed)?,
        })
    }

    /// Waits for the next signal. Returns its name.
    pub async fn told(&mut self) -> &'static str {
        tokio::select! {
            _ = self.term.recv() => "SIGTERM",
            _ = self.int.recv() => "SIGINT",
        }
    }
}
