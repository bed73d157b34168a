//! What others see of an export while it runs: its events, its counts, and the switch that stops it.

use holdfast_common::error::ClientError;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// After so many failures of a store or the cluster without a success between them, an export gives up.
const FAILURES_IN_A_ROW_MAX: u32 = 32;

/// Paths begin at the exported directory. Those of directories end with a slash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Written {
        path: String,
        bytes: u64,
    },
    Deleted {
        path: String,
    },
    /// It cannot be an object of this target.
    Skipped {
        path: Vec<u8>,
        reason: String,
    },
    /// A snapshot is no part of the tree in which it lies.
    Snapshot {
        path: Vec<u8>,
    },
    Failed {
        path: String,
        reason: String,
    },
}

/// A dry run counts what would happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Files.
    pub written: u64,
    pub written_bytes: u64,
    pub unchanged: u64,
    /// Whether written now or earlier.
    pub empty_directories: u64,
    /// Objects and folders.
    pub deleted: u64,
    /// Objects that have no file, and stay.
    pub kept: u64,
    pub skipped: u64,
    pub failed: u64,
    /// From the volume, also of files that are not done.
    pub read_bytes: u64,
}

impl Report {
    pub fn is_complete(&self) -> bool {
        self.skipped + self.failed == 0
    }
}

#[derive(Default)]
struct State {
    report: Report,
    stage: &'static str,
    failures_in_a_row: u32,
}

pub struct Run {
    state: Mutex<State>,
    stopped: watch::Sender<Option<ClientError>>,
    listener: Box<dyn Fn(&Event) + Send + Sync>,
}

impl Run {
    pub fn new(listener: impl Fn(&Event) + Send + Sync + 'static) -> Run {
        let state = Mutex::new(State { stage: "preparing", ..State::default() });
        Run { state, stopped: watch::Sender::new(None), listener: Box::new(listener) }
    }

    pub fn report(&self) -> Report {
        self.state().report
    }

    /// What the export does now.
    pub fn stage(&self) -> &'static str {
        self.state().stage
    }

    /// The export aborts its uploads, removes its snapshot, and ends with the first such error.
    pub fn stop(&self, why: ClientError) {
        self.stopped.send_modify(|stopped| _ = stopped.get_or_insert(why));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn go_on(&self) -> Result<(), ClientError> {
        self.stopped.borrow().clone().map_or(Ok(()), Err)
    }

    /// For work that may be dropped at any point.
    pub(super) async fn unless_stopped<T>(
        &self,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let mut stopped = self.stopped.subscribe();
        let why = async { stopped.wait_for(Option::is_some).await.ok().and_then(|why| why.clone()) };
        tokio::select! {
            biased;
            Some(why) = why => Err(why),
            done = work => done,
        }
    }

    pub(super) fn begin(&self, stage: &'static str) {
        self.state().stage = stage;
    }

    pub(super) fn count(&self, change: impl FnOnce(&mut Report)) {
        change(&mut self.state().report);
    }

    pub(super) fn keep(&self, objects: u64) {
        self.count(|report| report.kept += objects);
    }

    /// Damage and changes are a file's own. However many files have those, the others must still be exported.
    pub(super) fn fail(&self, path: String, error: &ClientError) {
        self.tell(Event::Failed { path, reason: error.to_string() });
        if matches!(
            error,
            ClientError::Damaged(_) | ClientError::NotUploaded(_) | ClientError::Failed(_) | ClientError::Caused(_)
        ) {
            return;
        }
        let mut state = self.state();
        state.failures_in_a_row += 1;
        if state.failures_in_a_row == FAILURES_IN_A_ROW_MAX {
            self.stop(ClientError::Failed(format!("gave up after {FAILURES_IN_A_ROW_MAX} failures in a row: {error}")));
        }
    }

    pub(super) fn tell(&self, event: Event) {
        let mut state = self.state();
        match &event {
            Event::Written { path, .. } if path.ends_with('/') => state.failures_in_a_row = 0,
            Event::Written { bytes, .. } => {
                state.report.written += 1;
                state.report.written_bytes += bytes;
                state.failures_in_a_row = 0;
            }
            Event::Deleted { .. } => {
                state.report.deleted += 1;
                state.failures_in_a_row = 0;
            }
            Event::Skipped { .. } => state.report.skipped += 1,
            Event::Snapshot { .. } => {}
            // It has failed because of the stop.
            Event::Failed { .. } if self.go_on().is_err() => return,
            Event::Failed { .. } => state.report.failed += 1,
        }
        drop(state);
        (self.listener)(&event);
    }
}
