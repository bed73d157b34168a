//! close(2) of a descriptor. It returns when all data written to the file is durable and committed, or fails. Data that
//! a close could not save is dropped: it must not arrive later, over the writes of others.

use crate::{Fh, FileHandle, Vfs};
use holdfast_common::error::ClientError;
use holdfast_data::End;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// ENOSPC, EDQUOT. EIO: the file has lost data.
    pub async fn flush(&self, fh: Fh) -> Result<(), ClientError> {
        let handle = self.file(fh)?;
        if !handle.writable {
            return Ok(());
        }
        self.hear_losses();
        let flushed = self.data.flush(&handle.file).await;
        self.flushed(&handle, flushed)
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
        let dropping = self.locks.close_of(handle.ino, owner);
        let flushed = self.last_flush(&handle, End::Descriptor, dropping.is_some()).await;
        if let Some(dropping) = dropping {
            self.drop_locks(dropping).await;
        }
        // Before and after: others may ask for the lock in between.
        self.locks.closed(handle.ino, fh);
        self.take_over_locks(handle.ino, fh).await;
        self.locks.closed(handle.ino, fh);
        flushed
    }

    /// `Data::last_flush`.
    pub(crate) async fn last_flush(&self, handle: &FileHandle, end: End, has_lock: bool) -> Result<(), ClientError> {
        if !handle.writable {
            // Another descriptor of the file may have written under the lock. What a close cannot save stays with that
            // descriptor: its writer may be a stranger to the lock.
            return match end {
                _ if !has_lock => Ok(()),
                End::Lock => self.data.last_flush_ino(handle.ino).await,
                End::Descriptor | End::File => self.data.flush_ino(handle.ino).await,
            };
        }
        self.hear_losses();
        let flushed = self.data.last_flush(&handle.file, end, has_lock).await;
        self.flushed(handle, flushed)?;
        if end == End::Descriptor { self.data.secure_staged(&handle.file).await } else { Ok(()) }
    }

    fn flushed(&self, handle: &FileHandle, flushed: Result<Option<pb::Attr>, ClientError>) -> Result<(), ClientError> {
        match flushed {
            Ok(_) => {
                if let Some(own) = self.data.own_versions(handle.ino) {
                    self.inodes.flushed(handle.ino, &own);
                }
                Ok(())
            }
            Err(error) => {
                self.inodes.pages_are_wrong(handle.ino);
                Err(error)
            }
        }
    }
}
