//! A program that closes or syncs its outputs one after the other would wait for each upload in turn. So while it waits
//! for one, its other idle files are flushed too.
//!
//! Invariant: a file is flushed ahead once while it is open, so a wrong prediction costs it one more flush at most.

use super::Flusher;
use crate::file_state::FileState;
use crate::inode::Inode;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Semaphore;

pub(super) struct FlushAhead {
    /// The start of the last close or fsync that has waited for an upload, and has ended. A file is *idle* if it was
    /// not written since.
    last_wait: Mutex<Option<Instant>>,
    /// Half of the upload slots, so that the flushes for which programs wait find one.
    places: Arc<Semaphore>,
}

impl FlushAhead {
    pub fn new(uploads_max: usize) -> FlushAhead {
        FlushAhead { last_wait: Mutex::default(), places: Arc::new(Semaphore::new(uploads_max / 2)) }
    }
}

impl Flusher {
    /// As `flush_inode`, for a close or an fsync.
    pub(super) async fn flush_with_idle_files(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
    ) -> Result<Option<pb::Attr>, ClientError> {
        if !self.needs_upload(&inode.state.lock()) {
            return self.flush_inode(inode).await;
        }
        let began = Instant::now();
        self.flush_idle_files(inode);
        let flushed = self.flush_inode(inode).await;
        *self.ahead.last_wait.lock() = flushed.is_ok().then_some(began);
        flushed
    }

    fn needs_upload(&self, state: &FileState) -> bool {
        state.dirty().bytes() > u64::from(self.committer.inline_max())
    }

    /// A program that writes each file just before its close is not in such a series, and its other files are left.
    fn flush_idle_files(self: &Arc<Self>, closing: &Inode) {
        let Some(last_wait) = *self.ahead.last_wait.lock() else { return };
        let processes = {
            let state = closing.state.lock();
            if !state.is_idle_since(last_wait) {
                return;
            }
            state.writers().all()
        };
        for inode in self.files.dirty().iter().filter(|inode| inode.ino != closing.ino) {
            let Ok(place) = self.ahead.places.clone().try_acquire_owned() else { return };
            let mut state = inode.state.lock();
            let is_wanted = state.is_idle_since(last_wait) && self.needs_upload(&state);
            let has_same_writer = state.writers().all().iter().any(|writer| processes.contains(writer));
            if !is_wanted || !has_same_writer || !state.begin_flush_ahead() {
                continue;
            }
            drop(state);
            let flush = self.flush_in_background(inode);
            task::spawn(async move {
                let _ = flush.await;
                drop(place);
            });
        }
    }
}
