//! read(2): bytes of an open file, with all earlier writes of this mount.

use crate::atimes::{AtimePolicy, clock};
use crate::{Fh, Vfs};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

impl<M: MetaApi> Vfs<M> {
    /// The size of an open file, as far as this client knows.
    ///
    /// # Errors
    /// EBADF.
    #[doc(hidden)]
    pub fn known_size(&self, fh: Fh) -> Result<u64, ClientError> {
        Ok(self.data.size(&self.file(fh)?.file))
    }

    /// Returns pieces as they lie in the cache, together shorter than `len` only at the end of the file. `keeps_atime`:
    /// the descriptor has O_NOATIME now, which fcntl(2) can change after the open.
    ///
    /// # Errors
    /// EBADF. EIO: a block is missing or damaged, or the object store does not answer. Or the file has lost
    /// written data.
    pub async fn read(&self, fh: Fh, offset: u64, len: u32, keeps_atime: bool) -> Result<Vec<Bytes>, ClientError> {
        if self.internal.has(fh) {
            return Ok(vec![self.internal.read(fh, offset, len).await?]);
        }
        let handle = self.known_file(fh).await?;
        self.hear_losses();
        if let Some(private) = self.lmdb.read_private(&handle, offset, len) {
            return Ok(vec![private]);
        }
        let counts = match self.config.atime {
            _ if keeps_atime => false,
            AtimePolicy::Noatime => false,
            AtimePolicy::Strictatime => true,
            AtimePolicy::Relatime | AtimePolicy::Nodiratime => handle.atime_due.swap(false, Relaxed),
        };
        if counts && !self.config.read_only {
            self.inodes.read(handle.ino, Instant::now(), clock());
        }
        self.neighbours.on_read(&self.data, &handle.file, offset, len);
        self.data.read(&handle.file, offset, len).await
    }
}
