//! fsync(2). It returns when the data of a file and everything that this mount did before are on the disks of a quorum.
//! Without `writeback`, operations on names are there when they return.

use crate::hand_over::reported_earlier;
use crate::{Fh, Vfs};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_notes::kinds;
use std::sync::atomic::Ordering;

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// As `flush`. EIO: a lock was lost, or operations that the mount had answered.
    pub async fn fsync(&self, fh: Fh) -> Result<(), ClientError> {
        reported_earlier()?;
        let flushed = match self.file(fh)? {
            // It counts for the file, whoever has written: sync(1) opens it only for reading.
            handle if !handle.writable => self.data.flush_ino(handle.ino).await,
            _ => self.flush(fh).await,
        };
        flushed.and(self.take_unsynced(self.file(fh)?.ino))?;
        self.meta.barrier().await?;
        // Steps may have been lost just before the barrier.
        self.take_unsynced(self.file(fh)?.ino)?;
        self.data.drain_stage(Some(self.file(fh)?.ino)).await?;
        Ok(self.file(fh)?.check_locks(self.meta.session())?)
    }

    /// # Errors
    /// EIO: operations that the mount had answered are lost. Each descriptor hears of it once.
    pub async fn fsync_dir(&self, fh: Fh) -> Result<(), ClientError> {
        reported_earlier()?;
        let dir = self.handles.dir(fh)?;
        let ended = self.meta.barrier().await.and(self.data.drain_stage(Some(dir.ino)).await);
        let (ended, losses) = (ended.and(self.take_unsynced(dir.ino)), self.meta.losses());
        if dir.losses.swap(losses, Ordering::AcqRel) == losses {
            return ended;
        }
        let error = holdfast_meta::writeback::lost();
        self.note_reported(fh, &kinds::Dir { ino: dir.ino, keeps_atime: dir.keeps_atime, losses }, &error);
        Err(error)
    }
}
