//! fsync(2). It returns when the data of a file and all earlier operations of this mount are on the disks of a quorum.
//! Without `writeback`, operations on names are there when they return. Afterwards the file shows all earlier commits.

use crate::{Fh, FileHandle, Vfs};
use holdfast_common::error::ClientError;
use holdfast_data::{Scope, Unsaved};
use holdfast_meta::{MetaApi, cancellation};
use holdfast_notes::{kinds, request};
use holdfast_proto::FsErrno;
use std::sync::atomic::Ordering;

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// As `flush`. EIO: a lock was lost, or written data, or operations that the mount had answered.
    pub async fn fsync(&self, fh: Fh) -> Result<(), ClientError> {
        reported_earlier()?;
        let handle = self.files.file(fh)?;
        self.pages.holding_lock(handle.ino, || self.save_and_refresh(fh, &handle)).await
    }

    /// Makes a change durable after which the kernel sends no fsync, as with O_SYNC past its pages.
    pub(crate) async fn sync_change(&self, fh: Fh, handle: &FileHandle) -> Result<(), ClientError> {
        // A killed caller has got its error already.
        let synced = Box::pin(self.make_durable(fh, handle)).await.and_then(|_| cancellation::check());
        // After an error, the kernel keeps its old pages and size, while the file has the change.
        synced.inspect_err(|_| self.pages.invalidate(handle.ino))
    }

    /// Returns whether there was a commit.
    async fn make_durable(&self, fh: Fh, handle: &FileHandle) -> Result<bool, ClientError> {
        self.writer.hear_losses();
        let flushed = match handle.writable {
            true => self.data.flusher.flush_handle(&handle.file, Unsaved::StaysAtSync).await,
            // It counts for the file, whoever has written: sync(1) opens it only for reading.
            false => self.data.flusher.flush(Scope::File(handle.ino)).await.map(|()| None),
        };
        let unsynced = self.writer.take_unsynced(handle.ino);
        let committed = flushed?;
        unsynced?;
        self.meta.barrier().await?;
        // Steps may have been lost just before the barrier.
        self.writer.take_unsynced(handle.ino)?;
        self.data.uploader.drain_stage(Some(handle.ino)).await?;
        self.fence.session_after_reclaim().await?;
        self.fence.check_locks_of(handle.ino, fh)?;
        Ok(committed.is_some())
    }

    async fn save_and_refresh(&self, fh: Fh, handle: &FileHandle) -> Result<(), ClientError> {
        let has_committed = self.make_durable(fh, handle).await?;
        // The answer to a commit has told of those before it.
        if !has_committed && self.pages.kernel().is_some() {
            return self.attributes.catch_up(handle.ino, None).await;
        }
        self.pages.refresh(handle.ino).await;
        Ok(())
    }

    /// # Errors
    /// EIO: operations that the mount had answered are lost. Each descriptor hears of it once.
    pub async fn fsync_dir(&self, fh: Fh) -> Result<(), ClientError> {
        reported_earlier()?;
        let dir = self.files.dir(fh)?;
        self.directory_locks.note_use(fh);
        let ended = self.meta.barrier().await.and(self.data.uploader.drain_stage(Some(dir.ino)).await);
        let (ended, losses) = (ended.and(self.writer.take_unsynced(dir.ino)), self.meta.losses());
        if dir.losses.swap(losses, Ordering::AcqRel) == losses {
            return ended;
        }
        let error = ClientError::WritebackLost;
        self.files.note_reported(fh, &kinds::Dir { ino: dir.ino, keeps_atime: dir.keeps_atime, losses }, &error);
        Err(error)
    }
}

/// # Errors
/// The one that this fsync has taken from its handle in an earlier process.
fn reported_earlier() -> Result<(), FsErrno> {
    request::earlier::<kinds::Failed>(0)
        .map_or(Ok(()), |noted| Err(FsErrno::from_number(noted.errno).unwrap_or(FsErrno::Io)))
}
