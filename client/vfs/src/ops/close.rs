//! close(2) of a descriptor. It returns when all data written to the file is durable and committed, or fails. Data that
//! its writer or the holder of a write lock could not save is dropped: it must not arrive later, over the writes of
//! others. Data that only lacks room waits for it (client/data/src/shortage.rs).

use crate::inodes::file_locks::{Close, Trigger};
use crate::{Fh, Vfs};
use holdfast_common::error::ClientError;
use holdfast_data::Unsaved;
use holdfast_meta::MetaApi;
use holdfast_notes::kinds::Closing;
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::range_lock::Mode;

/// The owner for a close that ends no lock.
const NO_OWNER: u64 = 0;

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// ENOSPC, EDQUOT. EIO: the file has lost data.
    pub async fn flush(&self, fh: Fh) -> Result<(), ClientError> {
        let handle = self.file(fh)?;
        if !handle.writable {
            return Ok(());
        }
        self.hear_losses();
        self.data.flush(&handle.file).await?;
        self.note_saved(handle.ino);
        Ok(())
    }

    /// Call it before `close`, while the thread waits. The request proves that its writes have returned.
    #[doc(hidden)]
    pub fn begin_close(&self, fh: Fh, thread: u32) {
        self.note_closer(fh, thread);
        let Ok(handle) = self.file(fh) else { return };
        self.pages.update(handle.ino, |pages| {
            pages.confirm_replies_to(thread);
            pages.detach_if_idle();
        });
    }

    /// Describes a close for `close_as`. `is_exiting` is asked only if the close ends a write lock.
    #[doc(hidden)]
    pub fn closing(&self, fh: Fh, owner: u64, is_exiting: impl FnOnce() -> bool) -> Closing {
        let ino = self.file(fh).map_or(0, |handle| handle.ino);
        // The kernel soon gives the number of a dead owner to a new process, which must not wait for those locks.
        let owner = if self.abandoned.is_closing(ino, owner) { NO_OWNER } else { owner };
        let ending = self.locks.strongest_released(ino, Trigger::Close(Close::Descriptor { owner }));
        Closing { fh: fh.0, owner, saves_all: ending == Some(Mode::Exclusive) && is_exiting() }
    }

    /// As `close`. An exiting process closes its descriptors in the order of their numbers, so its lock file may come
    /// before the files that the lock guards. The kernel does not say which those are, so all files are saved first.
    ///
    /// # Errors
    /// As `flush`.
    #[doc(hidden)]
    pub async fn close_as(&self, closing: Closing) -> Result<(), ClientError> {
        if closing.saves_all && !planted(Bug::UnsavedExit) {
            Box::pin(self.data.flush_all()).await;
        }
        self.close(Fh(closing.fh), closing.owner).await
    }

    /// Flushes, then ends all range locks of the process in this file, taken with whichever descriptor (fcntl(2)).
    ///
    /// # Errors
    /// As flush.
    pub async fn close(&self, fh: Fh, owner: u64) -> Result<(), ClientError> {
        if self.internal.has(fh) {
            return Ok(());
        }
        let handle = self.file(fh)?;
        let may_end = |lost| lost == owner || self.locks.handles_of(handle.ino, lost).contains(&fh);
        self.discard_fenced_pages(handle.ino, may_end).await;
        let release = self.locks.begin_release(handle.ino, Close::Descriptor { owner });
        let mut flushed = self.flush_for_release(&handle, release.strongest, Unsaved::GoesIfOwn).await;
        if handle.writable {
            self.handles.note_close(fh);
            self.pages.update(handle.ino, |pages| pages.has_direct_writer = false);
            flushed = handle.file.check_times().and(flushed);
            if flushed.is_ok() {
                flushed = self.data.secure_staged(&handle.file).await;
            }
        }
        self.finish_release(release).await;
        self.expect_last_close(handle.ino, fh).await;
        flushed
    }

    pub(crate) fn note_saved(&self, ino: u64) {
        self.data.known(ino).inspect(|(own, _)| self.inodes.flushed(ino, own));
    }
}
