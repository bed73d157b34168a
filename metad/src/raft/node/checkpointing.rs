//! Makes checkpoints and purges the log; due.rs says when. The log is purged only where the disk has a second copy of
//! the state beside the image: a checkpoint, or a checkpoint and its journals.
//!
//! After a checkpoint, the log before the one before it is purged, because the new one may turn out to be damaged.

use super::RaftNode;
use super::due::OnDisk;
use crate::error::MetadError;
use crate::raft::state::state_machine::{Fresh, NodeStore, checkpoint_head};
use crate::raft::wal::log_store::LogStore;
use crate::store::checkpoint_dir::Stored;
use crate::store::failure::with_causes;
use crate::store::run::Format;
use holdfast_rules::store::{KvCommit, StoreError};
use openraft::async_runtime::watch::WatchReceiver;
use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// openraft only has to take note of a finished checkpoint.
const ADOPT_DEADLINE: Duration = Duration::from_secs(60);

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

    pub(crate) fn log_disk_bytes(&self) -> u64 {
        self.log.disk_bytes()
    }

    /// The newest checkpoint. None: there is none, or the disk cannot be read.
    pub(crate) fn newest_checkpoint(&self) -> Option<Stored> {
        self.store.checkpoints().stored().ok()?.pop()
    }

    /// # Errors
    /// The disk cannot be read.
    pub fn on_disk(&self, log_bytes_min: u64) -> Result<OnDisk, MetadError> {
        let stop = |error: &StoreError| self.fatal.raise_if_of_disk("look for checkpoints", error);
        self.look_at_disk(log_bytes_min).inspect_err(stop).map_err(unreadable(&self.store))
    }

    fn look_at_disk(&self, log_bytes_min: u64) -> Result<OnDisk, StoreError> {
        // Read first, because a drain keeps its journal before it raises this index.
        let kept_index = self.store.kept_index();
        let (newest, chain) = self.store.chain()?;
        let (checkpoint_index, checkpoint_bytes) = newest.map_or((0, 0), |newest| (newest.index, newest.bytes));
        let grown_at_last = self.checkpoints.grown_at_last.load(Ordering::Relaxed);
        Ok(OnDisk {
            log_bytes_min,
            has_feature: self.store.view(Format::of)? == Format::Compressed,
            checkpoint_bytes,
            has_older_checkpoint: self.store.checkpoints().stored()?.len() > 1,
            journals_count: chain.journals.len(),
            journals_bytes: chain.bytes(),
            is_chain_broken: chain.end < kept_index,
            log_bytes: self.log.disk_bytes(),
            log_grown_bytes: self.log.grown_bytes().saturating_sub(grown_at_last),
            is_log_cut: self.log.purged_index() > checkpoint_index,
            is_wanted: self.store.checkpoints().is_wanted.load(Ordering::Relaxed),
        })
    }

    /// Makes a checkpoint now, and purges the part of the log that is no longer needed.
    ///
    /// # Errors
    /// If only the checkpoint finds no room, a later call may succeed. Any other failure of the disk stops the node.
    pub async fn checkpoint(&self) -> Result<Made, MetadError> {
        let _turn = self.checkpoints.turn.lock().await;
        let began = Instant::now();
        let grown = self.log.grown_bytes();
        let index = self.in_background("make a checkpoint", |store| store.checkpoint(checkpoint_head)).await?;
        self.checkpoints.grown_at_last.store(grown, Ordering::Relaxed);
        self.store.checkpoints().is_wanted.store(false, Ordering::Relaxed);
        self.adopt(index, Fresh::Checkpoint(index)).await?;
        let stored = self.store.checkpoints().stored().map_err(unreadable(&self.store))?;
        if let [.., older, _] = &stored[..] {
            self.purge(older.index).await?;
        }
        let bytes = stored.last().map_or(0, |newest| newest.bytes);
        Ok(Made { index, bytes, took: began.elapsed() })
    }

    /// Makes one journal of several. If one is damaged, makes a checkpoint, which then comes from the image.
    ///
    /// # Errors
    /// As `checkpoint`.
    pub(crate) async fn join_journals(&self) -> Result<(), MetadError> {
        match self.in_background("join journals", NodeStore::join_journals).await? {
            true => Ok(()),
            false => self.checkpoint().await.map(drop),
        }
    }

    /// # Errors
    /// As `checkpoint`.
    pub(crate) async fn remove_older_checkpoint(&self) -> Result<(), MetadError> {
        let _turn = self.checkpoints.turn.lock().await;
        self.retire_before(u64::MAX).await
    }

    /// Purges the older part of a long log without a new checkpoint.
    ///
    /// # Errors
    /// As `checkpoint`.
    pub(crate) async fn cut_log_if_due(&self, log_bytes_min: u64) -> Result<(), MetadError> {
        let disk = self.on_disk(log_bytes_min)?;
        let Some(index) = self.log.last_index_before(disk.log_bytes_kept()) else { return Ok(()) };
        let is_needed = self.member_view().is_some_and(|view| {
            view.answering.iter().any(|id| *id != self.id && view.matched.get(id).is_none_or(|has| *has < index))
        });
        if disk.is_cut_due(is_needed) { self.cut_log(index).await } else { Ok(()) }
    }

    /// Purges the log up to `index`. Only for a node whose checkpoint and journals lead to its image.
    ///
    /// # Errors
    /// As `checkpoint`.
    pub async fn cut_log(&self, index: u64) -> Result<(), MetadError> {
        let drain = |store: &NodeStore| store.still(0, Duration::ZERO, checkpoint_head)?;
        let head = self.in_background("write a journal", drain).await?;
        let index = index.min(head.index);
        self.adopt(head.index, Fresh::Journals(head)).await?;
        self.purge(index).await
    }

    /// Runs on a thread of its own with low priority.
    async fn in_background<T: Send + 'static>(
        &self,
        what: &str,
        work: impl FnOnce(&NodeStore) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, MetadError> {
        let store = self.store.clone();
        let done = crate::blocking::spawn_unhurried("checkpoint", move || work(&store));
        let done = done.map_err(|source| MetadError::Start { what: "checkpoint thread", source })?;
        let done = done.await.map_err(|_| MetadError::Raft("the checkpoint's thread ended".to_owned()))?;
        done.map_err(|source| {
            if !may_pass(&source) {
                self.fatal.raise(format!("{what}: {}", with_causes(&source)));
            }
            unreadable(&self.store)(source)
        })
    }

    /// Tells openraft of a copy of the state at `index`, unless it knows one that is as new.
    async fn adopt(&self, index: u64, fresh: Fresh) -> Result<(), MetadError> {
        let _adopting = self.checkpoints.adopting.lock().await;
        if self.metrics.borrow_watched().snapshot.is_some_and(|id| id.index >= index) {
            return Ok(());
        }
        self.checkpoints.fresh.offer(fresh);
        self.raft.trigger().snapshot().await.map_err(|error| MetadError::Raft(error.to_string()))?;
        self.wait_adopted(index).await
    }

    async fn purge(&self, index: u64) -> Result<(), MetadError> {
        self.raft.trigger().purge_log(index).await.map_err(|error| MetadError::Raft(error.to_string()))?;
        self.retire_before(index.max(self.log.purged_index())).await
    }

    async fn retire_before(&self, index: u64) -> Result<(), MetadError> {
        self.in_background("remove a checkpoint", move |store| store.checkpoints().retire_before(index)).await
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

/// Whether the disk is full, or a received checkpoint has replaced the state that was being read.
fn may_pass(error: &StoreError) -> bool {
    use io::ErrorKind::{Interrupted, QuotaExceeded, StorageFull};
    matches!(error, StoreError::Io { source, .. } if matches!(source.kind(), StorageFull | QuotaExceeded | Interrupted))
}
