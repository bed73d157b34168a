//! close(2) of a descriptor. It returns when all data written to the file is durable and committed, or fails. Data that
//! it cannot save stays (client/data/src/file_state/late.rs), unless the rules refuse it or a library ends its write
//! lock. The data of a file that no other client can read stays in memory (writer/unshared.rs).

use crate::inodes::file_locks::Close;
use crate::{Fh, LockOwner, Vfs};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::{OnFailure, Scope};
use holdfast_notes::kinds::Closing;
use holdfast_proto::range_lock::Mode;
use std::time::Instant;

impl Vfs {
    /// # Errors
    /// ENOSPC, EDQUOT. EIO: the file has lost data.
    pub fn flush(&self, fh: Fh) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let handle = self.files.file(fh)?;
            if !handle.writable {
                return Ok(());
            }
            self.writer.hear_losses();
            self.data.flush_handle(&handle.file, OnFailure::KeepAndReport).await?;
            self.writer.note_saved(handle.ino);
            Ok(())
        })
    }

    /// Call it before `close`, while the thread waits. The request proves that its writes have returned.
    pub fn begin_close(&self, fh: Fh, thread: u32) {
        self.writer.note_closer(fh, thread);
        let Ok(handle) = self.files.file(fh) else { return };
        self.pages.update(handle.ino, |pages| {
            pages.confirm_replies_to(thread);
            pages.detach_if_idle();
        });
    }

    /// Describes a close for `close`. Call it while the thread waits.
    pub fn closing(&self, fh: Fh, owner: LockOwner, thread: u32) -> Closing {
        let ino = self.files.file(fh).map_or(Ino::NONE, |handle| handle.ino);
        // The kernel soon gives the number of a dead owner to a new process, which must not wait for those locks.
        let owner = if self.abandoned.is_closing(ino, owner) { LockOwner::NONE } else { owner };
        let ends_write_lock = self.locks.ending_lock(ino, Close::Descriptor { owner }) == Some(Mode::Exclusive);
        let lives = self.writer.lives();
        let exit_matters = ends_write_lock || self.data.dirty_size(ino).is_some();
        let exiting = (exit_matters && lives.is_exiting(thread)).then(|| lives.process_of(thread));
        // Before the commit is sent, so that it has a condition, and the process need not wait for its answer.
        if let Some(process) = exiting.filter(|_| lives.is_killed(thread)) {
            self.data.writer_died(process, Instant::now());
        }
        Closing { fh: fh.0, owner: owner.get(), exiting: exiting.filter(|_| ends_write_lock) }
    }

    /// Flushes, then ends all range locks of the process in this file, taken with whichever descriptor (fcntl(2)).
    ///
    /// # Errors
    /// As `flush`.
    pub fn close(&self, Closing { fh, owner, exiting }: Closing) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let fh = Fh(fh);
            let owner = LockOwner::new(owner);
            if self.internal.has(fh) {
                return Ok(());
            }
            let handle = self.files.file(fh)?;
            self.locks.discard_fenced_at_close(handle.ino, fh, owner).await;
            if self.locks.ending_lock(handle.ino, Close::Descriptor { owner }).is_some() {
                // While the lock is still on record, so that it is reclaimed if the session is lost meanwhile.
                Box::pin(self.writer.save_data_before_close(exiting)).await;
                // The next flush reports a failure.
                let _ = Box::pin(self.data.flush_scope(Scope::File(handle.ino))).await;
            }
            let release = self.locks.begin_release(handle.ino, Close::Descriptor { owner });
            let mut flushed = self.writer.flush_for_release(&handle, release.strongest, OnFailure::DiscardIfOwn).await;
            if handle.writable {
                self.files.note_close(fh);
                self.pages.update(handle.ino, |pages| pages.has_direct_writer = false);
                flushed = handle.file.check_times().and(flushed);
                if flushed.is_ok() {
                    flushed = self.data.secure_staged(&handle.file).await;
                }
            }
            self.locks.finish_release(release).await;
            self.locks.expect_last_close(handle.ino, fh).await;
            flushed
        })
    }
}
