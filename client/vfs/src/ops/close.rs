//! close(2) of a descriptor. It returns when all data written to the file is durable and committed, or fails. Data that
//! its writer or the holder of a write lock could not save is dropped: it must not arrive later, over the writes of
//! others. Data that only lacks room waits for it (client/data/src/shortage.rs).

use crate::inodes::file_locks::Close;
use crate::{Fh, Vfs};
use holdfast_common::error::ClientError;
use holdfast_data::Unsaved;
use holdfast_meta::MetaApi;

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
        if let Ok(handle) = self.file(fh)
            && handle.writable
        {
            self.pages.update(handle.ino, |pages| pages.confirm_replies_to(thread));
        }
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
