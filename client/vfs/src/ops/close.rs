//! close(2) of a descriptor. It returns when all data written to the file is durable and committed, or fails. Data that
//! its writer or the holder of a write lock could not save is dropped: it must not arrive later, over the writes of
//! others. Data that only lacks room waits for it (client/data/src/shortage.rs).

use crate::inodes::file_locks::Ending;
use crate::{Fh, FileHandle, Vfs};
use holdfast_common::error::ClientError;
use holdfast_data::Unsaved;
use holdfast_meta::MetaApi;
use holdfast_proto::range_lock::Mode;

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

    /// Flushes, then ends all range locks of the process in this file, taken with whichever descriptor (fcntl(2)).
    ///
    /// # Errors
    /// As flush.
    pub async fn close(&self, fh: Fh, owner: u64) -> Result<(), ClientError> {
        if self.internal.has(fh) {
            return Ok(());
        }
        let handle = self.file(fh)?;
        let ending = self.locks.ending(handle.ino, Ending::Owner(owner));
        let dropping = self.locks.close_of(handle.ino, owner);
        let mut flushed = self.save(&handle, ending, Unsaved::GoesIfOwn).await;
        if handle.writable {
            self.handles.note_close(fh);
            self.pages.tell(handle.ino, |pages| pages.has_direct_writer = false);
            flushed = handle.file.check_times().and(flushed);
            if flushed.is_ok() {
                flushed = self.data.secure_staged(&handle.file).await;
            }
        }
        if let Some(dropping) = dropping {
            self.drop_locks(dropping).await;
        }
        // Before and after: others may ask for the lock in between.
        self.locks.closed(handle.ino, fh);
        self.take_over_locks(handle.ino, fh).await;
        self.locks.closed(handle.ino, fh);
        flushed
    }

    /// The flush before a descriptor or a lock ends. `lock`: the strongest lock that ends. `unsaved` counts unless that
    /// is a write lock.
    pub(crate) async fn save(
        &self,
        handle: &FileHandle,
        lock: Option<Mode>,
        unsaved: Unsaved,
    ) -> Result<(), ClientError> {
        // Other descriptors of the file may have written under a lock.
        if !handle.writable && lock.is_none() {
            return Ok(());
        }
        self.hear_losses();
        self.data.save(&handle.file, if lock == Some(Mode::Exclusive) { Unsaved::Goes } else { unsaved }).await?;
        self.note_saved(handle.ino);
        Ok(())
    }

    fn note_saved(&self, ino: u64) {
        self.data.known(ino).inspect(|(own, _)| self.inodes.flushed(ino, own));
    }
}
