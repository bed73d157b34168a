//! SIGTERM and SIGINT, which ask a command to finish its work and end.

use holdfast_common::error::{ClientError, Context};
use tokio::signal::unix::{Signal, SignalKind, signal};

pub struct Stop {
    term: Signal,
    int: Signal,
}

impl Stop {
    /// # Errors
    /// Failed, if the signal handlers cannot be installed.
    pub fn listen() -> Result<Stop, ClientError> {
        let doing = "cannot listen for signals";
        Ok(Stop {
            term: signal(SignalKind::terminate()).context(doing)?,
            int: signal(SignalKind::interrupt()).context(doing)?,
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
