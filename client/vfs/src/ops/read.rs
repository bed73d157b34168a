//! read(2): bytes of an open file, with all earlier writes of this mount.

use crate::{Fh, Route, Transfer, Vfs};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;

impl Vfs {
    /// The size of an open file, as far as this client knows.
    ///
    /// # Errors
    /// EBADF.
    pub fn known_size(&self, fh: Fh) -> Result<u64, ClientError> {
        Ok(self.files.file(fh)?.file.size())
    }

    /// The newest data version that this client knows of an open file. No earlier read has shown a newer one.
    ///
    /// # Errors
    /// EBADF.
    pub fn known_version(&self, fh: Fh) -> Result<Option<u64>, ClientError> {
        Ok(self.data.version(self.files.file(fh)?.ino))
    }

    /// Returns pieces as they lie in the cache, together shorter than `len` only at the end of the file. `keeps_atime`:
    /// the descriptor has O_NOATIME now, which fcntl(2) can change after the open.
    ///
    /// # Errors
    /// EBADF. EIO: a block is missing or damaged, or the object store does not answer. Or the file has lost written
    /// data. Or another client has shortened it, and the kernel's size cannot be lowered.
    pub fn read(
        &self,
        transfer: Transfer,
        len: u32,
        keeps_atime: bool,
    ) -> BoxFuture<'_, Result<Vec<Bytes>, ClientError>> {
        Box::pin(async move {
            let Transfer { fh, offset, route, .. } = transfer;
            if self.internal.has(fh) {
                return Ok(vec![self.internal.read(fh, offset, len).await?]);
            }
            let handle = self.known_file(fh).await?;
            self.writer.hear_losses();
            if let Some(private) = self.mappings.guard_read(&handle, offset, len) {
                let pieces = vec![private];
                if route == Route::Pages {
                    self.pages.record_pages(handle.ino, &(offset..offset.saturating_add(len.into())), &pieces);
                }
                return Ok(pieces);
            }
            self.reader.read(&handle, transfer, len, keeps_atime).await
        })
    }
}
