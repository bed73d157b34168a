//! Written data that is dropped before its commit.
//!
//! Invariant: no program goes on with a file that has lost its writes. All its other dirty data is dropped too, and
//! reads, writes and flushes fail until its last handle is released. Programs are written for that: it is what a power
//! cut does to them. An error that comes once, they ignore.
//!
//! The first fsync after a loss also fails if all handles were released before, as on ext4. An error of close(2) does
//! not count as a report, because a process that exits never sees it.

use crate::unreported::Unreported;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_common::loss_queue::LossQueue;
use holdfast_notes::{Edit, Found, Notes, Request, kinds};
use holdfast_proto::FsErrno;
use holdfast_proto::pb::LossCause;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// In `kinds::File::losses`: the loss has a `kinds::Unsynced` unless an fsync has reported it. Version 0.6 writes 1.
pub const TRACKED_LOSS: u64 = u64::MAX;

/// The losses of all files.
pub struct Losses {
    listener: OnceLock<Box<dyn Fn(Ino) + Send + Sync>>,
    /// Data was lost that the cluster had not refused.
    has_failed: AtomicBool,
    unreported: Unreported,
    /// For the cluster's record.
    queue: LossQueue,
    /// The value of `loss_count`.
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
    pub(crate) fn new(notes: Notes) -> Losses {
        let unreported = Unreported::new(notes);
        Losses {
            listener: OnceLock::new(),
            has_failed: false.into(),
            unreported,
            queue: LossQueue::default(),
            count: 0.into(),
        }
    }

    /// Call it while the file is locked, so that no sync finds the file clean and the loss unrecorded.
    pub(crate) fn record(&self, ino: Ino, error: &ClientError) {
        self.unreported.insert(ino);
        self.queue.push(ino.get(), cause_of(error));
        let is_removed = *error == ClientError::Refused(FsErrno::Stale);
        if !is_removed && *error != ClientError::WritebackLost {
            self.count.fetch_add(1, Relaxed);
        }
    }

    pub(crate) fn note(error: &ClientError, edit: &mut Edit) {
        if is_failure(error) {
            edit.put(kinds::OF_DATA, &kinds::Losses { count: 1 });
        }
    }

    pub(crate) fn report(&self, ino: Ino, error: &ClientError) {
        self.has_failed.fetch_or(is_failure(error), Relaxed);
        self.listener.get().inspect(|listener| listener(ino));
    }

    /// Takes over what an earlier process of the mount has noted.
    pub(crate) fn resume(&self, found: &Found) {
        self.has_failed.store(found.get::<kinds::Losses>(kinds::OF_DATA).is_some(), Relaxed);
        self.unreported.resume(found);
    }

    /// The data of this file has died with an earlier process.
    pub(crate) fn record_death(&self, ino: Ino) {
        self.queue.push(ino.get(), LossCause::Crash);
        self.unreported.insert(ino);
    }

    /// The next fsync of this file fails.
    pub(crate) fn mark_unreported(&self, ino: Ino) {
        self.unreported.insert(ino);
    }

    /// `listener` gets each file that loses data.
    pub fn on_loss(&self, listener: Box<dyn Fn(Ino) + Send + Sync>) {
        // The first one stays.
        let _ = self.listener.set(listener);
    }

    /// Whether data was lost since the mount began, and not because of a full volume or a removed file.
    pub fn has_lost_data(&self) -> bool {
        self.has_failed.load(Relaxed)
    }

    /// How often a file has lost data. Excludes removed files, and the losses that `MetaApi::losses` counts.
    pub fn loss_count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    /// The losses that the cluster has not recorded yet.
    pub fn loss_queue(&self) -> &LossQueue {
        &self.queue
    }

    /// Reports the loss of a file or directory to an fsync. If the kernel resends that request, it fails again.
    ///
    /// # Errors
    /// EIO, once.
    pub fn take_unreported_loss(&self, request: Option<&Request>, ino: Ino) -> Result<(), ClientError> {
        let key = request.and_then(|request| request.key::<kinds::Failed>(0));
        let failed = kinds::Failed { errno: FsErrno::Io.number() };
        let note_failure = |edit: &mut Edit| key.into_iter().for_each(|key| edit.put(key, &failed));
        if self.unreported.remove(ino, note_failure) { Err(FsErrno::Io.into()) } else { Ok(()) }
    }

    /// Call it when a file was truncated to size 0, which would have removed the lost data anyway.
    pub fn clear_unreported_loss(&self, ino: Ino) {
        self.unreported.remove(ino, |_| ());
    }
}
