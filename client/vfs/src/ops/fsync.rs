//! fsync(2). It returns when the data of a file and all earlier operations of this mount are on the disks of a quorum.
//! Without `writeback`, operations on names are there when they return. Afterwards the file shows all earlier commits.

use crate::{Fh, FileHandle, RequestContext, Vfs};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_data::{OnFailure, Scope};
use holdfast_notes::kinds;
use holdfast_proto::FsErrno;
use std::sync::atomic::Ordering;

impl Vfs {
    /// # Errors
    /// As `flush`. EIO: a lock was lost, or written data, or operations that the mount had answered.
    pub fn fsync<'a>(&'a self, cx: RequestContext<'a>, fh: Fh) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            reported_earlier(cx)?;
            let handle = self.files.file(fh)?;
            // The kernel has locked the inode, so no write is under way.
            handle.file.append_call_ended();
            self.pages.holding_lock(handle.ino, cx.id(), || self.save_and_refresh(cx, fh, &handle)).await
        })
    }

    /// Makes a change durable after which the kernel sends no fsync, as with O_SYNC past its pages.
    pub(crate) async fn sync_change(
        &self,
        cx: RequestContext<'_>,
        fh: Fh,
        handle: &FileHandle,
    ) -> Result<(), ClientError> {
        // A killed caller has got its error already.
        let synced =
            Box::pin(self.make_durable(cx, fh, handle)).await.and_then(|_| cx.mutation(None).check_cancelled());
        // After an error, the kernel keeps its old pages and size, while the file has the change.
        synced.inspect_err(|_| self.pages.invalidate(handle.ino))
    }

    /// Returns whether there was a commit.
    async fn make_durable(&self, cx: RequestContext<'_>, fh: Fh, handle: &FileHandle) -> Result<bool, ClientError> {
        self.writer.hear_losses();
        let flushed = match handle.writable {
            true => self.data.flush_handle(&handle.file, OnFailure::KeepAndReport).await,
            // It counts for the file, whoever has written: sync(1) opens it only for reading.
            false => self.data.flush_scope(Scope::File(handle.ino)).await.map(|()| None),
        };
        let unsynced = self.writer.take_unsynced(cx, handle.ino);
        let committed = flushed?;
        unsynced?;
        self.meta.barrier().await?;
        // Steps may have been lost just before the barrier.
        self.writer.take_unsynced(cx, handle.ino)?;
        self.data.drain_stage(Some(handle.ino)).await?;
        self.fence.session_after_reclaim().await?;
        self.fence.check_locks_of(handle.ino, fh)?;
        Ok(committed.is_some())
    }

    async fn save_and_refresh(&self, cx: RequestContext<'_>, fh: Fh, handle: &FileHandle) -> Result<(), ClientError> {
        let has_committed = self.make_durable(cx, fh, handle).await?;
        // The answer to a commit has told of those before it.
        if !has_committed && self.pages.kernel().is_some() {
            return self.attributes.catch_up(handle.ino, None).await;
        }
        self.pages.refresh(handle.ino).await;
        Ok(())
    }

    /// # Errors
    /// EIO: operations that the mount had answered are lost. Each descriptor hears of it once.
    pub fn fsync_dir<'a>(&'a self, cx: RequestContext<'a>, fh: Fh) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            reported_earlier(cx)?;
            let dir = self.files.dir(fh)?;
            self.directory_locks.note_use(fh);
            let ended = self.meta.barrier().await.and(self.data.drain_stage(Some(dir.ino)).await);
            let (ended, losses) = (ended.and(self.writer.take_unsynced(cx, dir.ino)), self.meta.losses());
            if dir.losses.swap(losses, Ordering::AcqRel) == losses {
                return ended;
            }
            let error = ClientError::WritebackLost;
            self.files.note_reported(
                cx,
                fh,
                &kinds::Dir { ino: dir.ino.get(), keeps_atime: dir.keeps_atime, losses },
                &error,
            );
            Err(error)
        })
    }
}

/// # Errors
/// The one that this fsync has taken from its handle in an earlier process.
fn reported_earlier(cx: RequestContext<'_>) -> Result<(), FsErrno> {
    cx.identity()
        .and_then(|request| request.earlier::<kinds::Failed>(0))
        .map_or(Ok(()), |noted| Err(FsErrno::from_number(noted.errno).unwrap_or(FsErrno::Io)))
}
