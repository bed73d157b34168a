//! Decides when to make a checkpoint, and purges the log after it.
//!
//! A checkpoint is due when the log has grown by the size of the last checkpoint, within bounds. So checkpoints cost no
//! more writing than the log, and a start has a bounded amount of log to read. The log before the last checkpoint but
//! one is purged, because the last one may turn out to be damaged.

use super::RaftNode;
use crate::error::MetadError;
use crate::raft::state::state_machine::{NodeStore, checkpoint_head};
use crate::raft::wal::log_store::LogStore;
use crate::store::checkpoint_dir::Stored;
use holdfast_rules::store::StoreError;
use openraft::async_runtime::watch::WatchReceiver;
use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// openraft only has to take note of a finished checkpoint.
const ADOPT_DEADLINE: Duration = Duration::from_secs(60);
/// Upper bound of the log between two checkpoints, in multiples of `log_bytes_min`.
const LOG_FACTOR: u64 = 4;

/// A finished checkpoint.
#[derive(Clone, Copy, Debug)]
pub struct Made {
    pub index: u64,
    pub bytes: u64,
    pub took: Duration,
}

impl RaftNode {
    pub fn log(&self) -> &LogStore {
        &self.log
    }

    pub fn log_disk_bytes(&self) -> u64 {
        self.log.disk_bytes()
    }

    /// The newest checkpoint. None: there is none, or the disk cannot be read.
    pub fn newest_checkpoint(&self) -> Option<Stored> {
        self.store.checkpoints().stored().ok()?.pop()
    }

    /// Whether the log has grown enough since the last checkpoint.
    ///
    /// # Errors
    /// The disk cannot be read.
    pub fn is_checkpoint_due(&self, log_bytes_min: u64) -> Result<bool, StoreError> {
        let last_bytes = self.store.checkpoints().stored()?.last().map_or(0, |stored| stored.bytes);
        let grown = self.log.grown_bytes();
        let since = grown.saturating_sub(self.checkpoints.grown_at_last.load(Ordering::Relaxed));
        Ok(since >= last_bytes.clamp(log_bytes_min, log_bytes_min * LOG_FACTOR))
    }

    /// Makes a checkpoint now, and purges the part of the log that is no longer needed.
    ///
    /// # Errors
    /// If the disk is full, nothing is lost and a later call may succeed. Any other failure of the disk stops the node.
    pub async fn checkpoint(&self) -> Result<Made, MetadError> {
        let _turn = self.checkpoints.turn.lock().await;
        let began = Instant::now();
        let grown = self.log.grown_bytes();
        let index = self.write_checkpoint().await?;
        self.checkpoints.grown_at_last.store(grown, Ordering::Relaxed);
        self.checkpoints.fresh.set(index);
        let stopped = |error: openraft::errors::Fatal<_>| MetadError::Raft(error.to_string());
        self.raft.trigger().snapshot().await.map_err(stopped)?;
        self.wait_adopted(index).await?;
        let stored = self.store.checkpoints().stored().map_err(unreadable(&self.store))?;
        if let [.., older, _] = &stored[..] {
            self.raft.trigger().purge_log(older.index).await.map_err(stopped)?;
        }
        let bytes = stored.last().map_or(0, |newest| newest.bytes);
        Ok(Made { index, bytes, took: began.elapsed() })
    }

    /// Runs on a thread of its own with low priority.
    async fn write_checkpoint(&self) -> Result<u64, MetadError> {
        let store = self.store.clone();
        let made = crate::blocking::spawn_unhurried("checkpoint", move || store.checkpoint(checkpoint_head));
        let made = made.map_err(|source| MetadError::Start { what: "checkpoint thread", source })?;
        let made = made.await.map_err(|_| MetadError::Raft("the checkpoint's thread ended".to_owned()))?;
        made.map_err(|source| {
            if !is_full(&source) {
                self.fatal.raise(format!("make a checkpoint: {source}"));
            }
            unreadable(&self.store)(source)
        })
    }

    /// Waits until openraft knows the checkpoint. Before that it purges no log.
    async fn wait_adopted(&self, index: u64) -> Result<(), MetadError> {
        let mut metrics = self.metrics.clone();
        let adopted = async {
            while metrics.borrow_watched().snapshot.is_none_or(|id| id.index < index) {
                metrics.changed().await.map_err(|_| MetadError::Raft("raft has stopped".to_owned()))?;
            }
            Ok(())
        };
        let late = |_| MetadError::Raft(format!("openraft did not take up the checkpoint at index {index}"));
        tokio::time::timeout(ADOPT_DEADLINE, adopted).await.map_err(late)?
    }
}

/// Turns an error of the checkpoints' directory into one of the node.
pub(super) fn unreadable(store: &NodeStore) -> impl Fn(StoreError) -> MetadError + use<> {
    let path = store.checkpoints().path().to_owned();
    move |source| MetadError::OpenState { path: path.clone(), source }
}

/// Whether the disk is full, which may pass.
fn is_full(error: &StoreError) -> bool {
    matches!(error, StoreError::Io { source, .. } if source.kind() == io::ErrorKind::StorageFull)
}
