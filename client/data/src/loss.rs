//! Written data that is dropped before its commit.
//!
//! Invariant: no program goes on with a file that has lost its writes. All its other dirty data is dropped too, and
//! reads, writes and flushes fail until its last handle is released. Programs are written for that: it is what a power
//! cut does to them. An error that comes once, they ignore.
//!
//! The first fsync after a loss also fails if all handles were released before, as on ext4. An error of close(2) does
//! not count as a report, because a process that exits never sees it.

use super::unreported::Unreported;
use super::{Data, OpenFile};
use holdfast_common::error::ClientError;
use holdfast_common::loss_queue::LossQueue;
use holdfast_meta::MetaApi;
use holdfast_notes::{Edit, Notes, kinds, request};
use holdfast_proto::FsErrno;
use holdfast_proto::pb::LossCause;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The kernel releases a handle after close(2) has returned. A program that opens the file anew waits so long for that.
const RELEASE_WAIT: Duration = Duration::from_secs(2);

/// In `kinds::File::losses`: the loss has a `kinds::Unsynced` unless an fsync has reported it. Version 0.6 writes 1.
pub const TRACKED_LOSS: u64 = u64::MAX;

/// The losses of all files.
pub struct Losses {
    listener: OnceLock<Box<dyn Fn(u64) + Send + Sync>>,
    /// Data was lost that the cluster had not refused.
    pub has_failed: AtomicBool,
    pub unreported: Unreported,
    /// For the cluster's record.
    pub queue: LossQueue,
    /// The value of `Data::loss_count`.
    count: AtomicU64,
}

fn is_failure(error: &ClientError) -> bool {
    !matches!(error, ClientError::Refused(_))
}

fn cause_of(error: &ClientError) -> LossCause {
    match error {
        ClientError::Superseded => LossCause::Superseded,
        ClientError::WritebackLost => LossCause::Unsent,
        _ => LossCause::Unsaved,
    }
}

impl Losses {
    pub fn new(notes: Notes) -> Losses {
        let unreported = Unreported::new(notes);
        Losses {
            listener: OnceLock::new(),
            has_failed: false.into(),
            unreported,
            queue: LossQueue::default(),
            count: 0.into(),
        }
    }

    /// Call it before the data is dropped, so that no sync finds the file clean and the loss unrecorded.
    pub fn record(&self, ino: u64, error: &ClientError) {
        self.unreported.insert(ino);
        self.queue.push(ino, cause_of(error));
        let is_removed = *error == ClientError::Refused(FsErrno::Stale);
        if !is_removed && *error != ClientError::WritebackLost {
            self.count.fetch_add(1, Relaxed);
        }
    }

    pub fn note(error: &ClientError, edit: &mut Edit) {
        if is_failure(error) {
            edit.put(kinds::OF_DATA, &kinds::Losses { count: 1 });
        }
    }

    pub fn report(&self, ino: u64, error: &ClientError) {
        self.has_failed.fetch_or(is_failure(error), Relaxed);
        self.listener.get().inspect(|listener| listener(ino));
    }
}

impl OpenFile {
    /// # Errors
    /// The file has lost written data, in a death or otherwise.
    pub fn check_death(&self) -> Result<(), ClientError> {
        self.inode.check()
    }
}

impl<M: MetaApi> Data<M> {
    /// `listener` gets each file that loses data.
    pub fn on_loss(&self, listener: Box<dyn Fn(u64) + Send + Sync>) {
        // The first one stays.
        let _ = self.losses.listener.set(listener);
    }

    /// Whether data was lost since the mount began, and not because of a full volume or a removed file.
    pub fn has_lost_data(&self) -> bool {
        self.losses.has_failed.load(Relaxed)
    }

    /// How often a file has lost data. Excludes removed files, and the losses that `MetaApi::losses` counts.
    pub fn loss_count(&self) -> u64 {
        self.losses.count.load(Relaxed)
    }

    /// The losses that the cluster has not recorded yet.
    pub fn loss_queue(&self) -> &LossQueue {
        &self.losses.queue
    }

    /// Reports the loss of a file or directory to an fsync. If the kernel resends that request, it fails again.
    ///
    /// # Errors
    /// EIO, once.
    pub fn take_unreported_loss(&self, ino: u64) -> Result<(), ClientError> {
        let key = request::key::<kinds::Failed>(0);
        let failed = kinds::Failed { errno: FsErrno::Io.number() };
        let note_failure = |edit: &mut Edit| key.into_iter().for_each(|key| edit.put(key, &failed));
        if self.losses.unreported.remove(ino, note_failure) { Err(FsErrno::Io.into()) } else { Ok(()) }
    }

    /// Call it when a file was truncated to size 0, which would have removed the lost data anyway.
    pub fn clear_unreported_loss(&self, ino: u64) {
        self.losses.unreported.remove(ino, |_| ());
    }

    /// Call it before a file is used without a handle.
    ///
    /// # Errors
    /// It has lost data, and handles from that time are still open.
    pub async fn check_file(&self, ino: u64) -> Result<(), ClientError> {
        let Some(inode) = self.inode(ino) else { return Ok(()) };
        let Err(error) = inode.check() else { return Ok(()) };
        let released = async {
            loop {
                let mut progress = std::pin::pin!(inode.progress.notified());
                progress.as_mut().enable();
                if inode.state.lock().is_released {
                    return;
                }
                progress.await;
            }
        };
        Box::pin(tokio::time::timeout(RELEASE_WAIT, released)).await.map_err(|_| {
            tracing::warn!(ino, "this file has lost written data, and fails until all programs have closed it");
            error
        })
    }

    /// The cluster has not taken what this mount had done in this file. What is known of it is dropped.
    pub fn lost(&self, ino: u64) {
        let error = ClientError::WritebackLost;
        let Some(inode) = self.inode(ino) else { return self.losses.record(ino, &error) };
        inode.give_up(&error, |state| {
            state.lists.forget();
            (state.version, state.own_since) = (0, 0);
            true
        });
    }
}
