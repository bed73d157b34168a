//! One open file: its state behind a lock, and the turns that its tasks take. All handles of the file share it.
//!
//! Invariant: the notes follow each change of unsaved data under the same lock.
//!
//! A task takes the turns in this order: `appends` or `flush_turn`, then `times_turn`, then `commits`. It never awaits
//! anything while it has locked `state`.

use super::chunk_writer::Uploads;
use super::file_state::{Discard, FileState};
use super::loss::Losses;
use super::upload_places::FileUploads;
use holdfast_blocks::keys::BlockName;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_notes::{Edit, Notes};
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Instant;
use tokio::sync::Notify;

/// What all open files of a client keep up to date together.
pub struct Ledger {
    pub notes: Notes,
    pub losses: Losses,
    /// The files that have something unsaved.
    pub dirty_files: Mutex<BTreeSet<Ino>>,
    /// The memory of the bases of all pages.
    pub bases_bytes: AtomicUsize,
}

pub struct Inode {
    pub ino: Ino,
    /// Lock it for questions, and for events that leave unsaved data and pages as they are. Others need `change`.
    pub state: Mutex<FileState>,
    /// Notified when an upload or an append ends, dirty data is dropped, or the last handle is released.
    pub progress: Notify,
    /// Held during a commit, so that slices are committed in order.
    pub commits: Arc<tokio::sync::Mutex<()>>,
    /// Held during a write with O_APPEND, so that its parts follow each other.
    pub appends: tokio::sync::Mutex<()>,
    /// Held while waiting times are sent.
    pub times_turn: tokio::sync::Mutex<()>,
    /// Held by a flush of `Scope::Batched`, and by an attempt to save a closed file.
    pub flush_turn: tokio::sync::Mutex<()>,
    pub uploads: FileUploads,
    ledger: Arc<Ledger>,
}

fn bases_bytes(state: &FileState) -> usize {
    state.bases().map_or(0, |bases| bases.memory_bytes())
}

impl Inode {
    pub fn new(ino: Ino, block_bytes: u32, ledger: Arc<Ledger>) -> Self {
        Inode {
            ino,
            state: Mutex::new(FileState::new(block_bytes, ledger.notes.arena().cloned())),
            progress: Notify::new(),
            commits: Arc::default(),
            appends: tokio::sync::Mutex::default(),
            flush_turn: tokio::sync::Mutex::default(),
            times_turn: tokio::sync::Mutex::default(),
            uploads: FileUploads::default(),
            ledger,
        }
    }

    /// Reports an event. The notes follow under the same lock, so the next process of the mount finds the data, or
    /// knows that it has died.
    pub fn change<T>(&self, event: impl FnOnce(&mut FileState) -> T) -> T {
        self.change_with(None::<fn(&mut Edit)>, event)
    }

    /// The same, with a further note that takes effect at the same moment.
    pub fn change_with<T>(&self, also: Option<impl FnOnce(&mut Edit)>, event: impl FnOnce(&mut FileState) -> T) -> T {
        let ledger = &self.ledger;
        let mut state = self.state.lock();
        let was_whole = state.check().is_ok();
        let was_dirty = state.is_dirty();
        let bases_before = bases_bytes(&state);
        let result = event(&mut state);
        match (was_dirty, state.is_dirty()) {
            (false, true) => _ = ledger.dirty_files.lock().insert(self.ino),
            (true, false) => _ = ledger.dirty_files.lock().remove(&self.ino),
            _ => {}
        }
        if bases_bytes(&state) != bases_before {
            ledger.bases_bytes.fetch_add(bases_bytes(&state).wrapping_sub(bases_before), Relaxed);
        }
        let changes = state.take_notes();
        let loss = state.check().err().filter(|_| was_whole);
        if !changes.is_empty() || also.is_some() || loss.is_some() {
            ledger.notes.edit(|edit| {
                also.into_iter().for_each(|also| also(edit));
                changes.note(self.ino, edit);
                loss.iter().for_each(|loss| Losses::note(loss, edit));
            });
        }
        drop(state);
        if let Some(loss) = loss {
            ledger.losses.report(self.ino, &loss);
            self.progress.notify_waiters();
        }
        result
    }

    /// Takes attributes that may be newer than what is known.
    pub fn observe(&self, attr: &pb::Attr) {
        self.state.lock().observed(attr, Instant::now());
    }

    /// Gives all unsaved data of the file up, and reports the loss. Returns the objects that no file names.
    pub fn discard(&self, reason: &Discard) -> Vec<BlockName> {
        self.discard_if(reason, |_| true)
    }

    /// The same if `is_due` says so.
    pub fn discard_if(&self, reason: &Discard, is_due: impl FnOnce(&FileState) -> bool) -> Vec<BlockName> {
        let error = reason.error();
        let discarded = self.change(|state| {
            let discarded = is_due(state).then(|| state.discard(reason))?;
            // Under the lock, so that no sync finds the file clean and the loss unrecorded.
            if discarded.is_loss {
                self.ledger.losses.record(self.ino, &error);
            }
            Some(discarded)
        });
        let discarded = discarded.unwrap_or_default();
        if discarded.is_loss && discarded.bytes > 0 {
            let bytes = discarded.bytes;
            tracing::error!(ino = self.ino.get(), bytes, %error, "data that could not be saved is lost");
        }
        discarded.objects
    }

    /// # Errors
    /// The file has lost data.
    pub fn check(&self) -> Result<(), ClientError> {
        self.state.lock().check()
    }

    /// Waits until no upload of the slices up to `through` is running.
    ///
    /// # Errors
    /// One of them has failed.
    pub async fn wait_uploaded(&self, through: u64) -> Result<(), ClientError> {
        loop {
            let mut notified = std::pin::pin!(self.progress.notified());
            // Registered first, so that no end of an upload is missed.
            notified.as_mut().enable();
            match self.state.lock().dirty().uploads(through) {
                Uploads::Stored => return Ok(()),
                Uploads::Failed(error) => return Err(error),
                Uploads::Running => {}
            }
            notified.await;
        }
    }

    /// Whether it is closed, and its data is still unsaved.
    pub fn is_left_dirty(&self) -> bool {
        let state = self.state.lock();
        !state.is_open() && state.is_dirty()
    }
}
