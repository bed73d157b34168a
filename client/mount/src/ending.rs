//! Decides when a mount gives its unsaved data up, and tells those who unmount it what it waits for.
//!
//! Invariant: it gives up only after SIGTERM or `holdfast umount --force`, and never while saving makes progress.

use crate::stop::Stop;
use holdfast_common::error::ClientError;
use holdfast_common::wait::Awaited;
use holdfast_fuse::mount::verdict::Watchers;
use std::time::{Duration, Instant};

/// How long a mount goes without progress after SIGTERM. systemd waits 300 s.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// The same after `holdfast umount --force`.
const FORCED_TIMEOUT: Duration = Duration::from_secs(2);
const LOOKS_EVERY: Duration = Duration::from_millis(250);

/// What a mount that saves its data is doing.
pub struct Status {
    /// The kernel has ended the mount, or this process has stopped serving it.
    pub has_ended: bool,
    pub has_progressed: bool,
    pub awaited: Option<Awaited>,
}

pub struct Ending {
    stop: Stop,
    stop_timeout: Duration,
    is_signalled: bool,
    terminated_at: Option<Instant>,
}

impl Ending {
    pub fn listen(stop_timeout: Duration) -> Result<Ending, ClientError> {
        Ok(Ending { stop: Stop::listen()?, stop_timeout, is_signalled: false, terminated_at: None })
    }

    /// Returns when SIGTERM or SIGINT has come, also if that was before the call.
    pub(crate) async fn signalled(&mut self) {
        if !self.is_signalled {
            self.next_signal().await;
        }
    }

    async fn next_signal(&mut self) {
        let signal = self.stop.told().await;
        if !std::mem::replace(&mut self.is_signalled, true) {
            tracing::info!(signal, "unmounting");
        }
        if signal == "SIGTERM" {
            self.terminated_at.get_or_insert_with(Instant::now);
        }
    }

    /// Returns when the mount shall stop waiting. Run it beside the work that waits.
    pub(crate) async fn given_up(&mut self, watchers: &mut Watchers, mut look: impl FnMut() -> Status) {
        let mut progressed_at = Instant::now();
        loop {
            tokio::select! {
                () = self.next_signal() => continue,
                () = tokio::time::sleep(LOOKS_EVERY) => {}
            }
            let status = look();
            if status.has_progressed {
                progressed_at = Instant::now();
            }
            if status.has_ended {
                watchers.ending();
                watchers.tell_wait(&status.awaited.map_or("its uploads".to_owned(), |on| on.to_string()));
            }
            let stalled = progressed_at.elapsed();
            if watchers.is_forced() && stalled >= FORCED_TIMEOUT {
                return tracing::warn!(after = "umount --force", "the mount stops waiting");
            }
            if self.terminated_at.is_some_and(|at| stalled.min(at.elapsed()) >= self.stop_timeout) {
                return tracing::warn!(after = "SIGTERM", "the mount stops waiting");
            }
        }
    }
}
