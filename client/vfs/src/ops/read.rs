//! read(2): bytes of an open file, with all earlier writes of this mount.

use crate::atimes::{AtimePolicy, clock};
use crate::pages::{Fill, page_bytes};
use crate::{Caller, Fh, Route, Transfer, Vfs, process};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

impl<M: MetaApi> Vfs<M> {
    /// The size of an open file, as far as this client knows.
    ///
    /// # Errors
    /// EBADF.
    pub fn known_size(&self, fh: Fh) -> Result<u64, ClientError> {
        Ok(self.file(fh)?.file.size())
    }

    /// The newest data version that this client knows of an open file. No earlier read has shown a newer one.
    ///
    /// # Errors
    /// EBADF.
    pub fn known_version(&self, fh: Fh) -> Result<Option<u64>, ClientError> {
        Ok(self.data.files.version(self.file(fh)?.ino))
    }

    /// The kernel has asked for the attributes of an open file. For an empty one, that is the only sign of a read.
    pub fn note_size_request(&self, fh: Fh, attr: &mut pb::Attr) {
        // A write causes the same request.
        let is_first_read = || self.file(fh).is_ok_and(|it| !it.writable && it.atime_due.swap(false, Relaxed));
        if attr.size == 0 && is_first_read() {
            self.note_read(attr);
            self.inodes.received(attr, Instant::now());
            self.pages.update(attr.ino, |pages| pages.awaits_read = false);
        }
    }

    /// Returns pieces as they lie in the cache, together shorter than `len` only at the end of the file. `keeps_atime`:
    /// the descriptor has O_NOATIME now, which fcntl(2) can change after the open.
    ///
    /// # Errors
    /// EBADF. EIO: a block is missing or damaged, or the object store does not answer. Or the file has lost written
    /// data. Or another client has shortened it, and the kernel's size cannot be lowered.
    pub async fn read(&self, transfer: Transfer, len: u32, keeps_atime: bool) -> Result<Vec<Bytes>, ClientError> {
        let Transfer { fh, offset, thread, route } = transfer;
        if self.internal.has(fh) {
            return Ok(vec![self.internal.read(fh, offset, len).await?]);
        }
        let handle = self.known_file(fh).await?;
        self.hear_losses();
        let end = offset.saturating_add(len.into());
        if let Some(private) = self.guard_read(&handle, offset, len) {
            let pieces = vec![private];
            if route == Route::Pages {
                self.pages.record_pages(handle.ino, &(offset..end), &pieces);
            }
            return Ok(pieces);
        }
        let counts = match self.options.atime {
            _ if keeps_atime => false,
            AtimePolicy::Noatime => false,
            AtimePolicy::Strictatime => true,
            AtimePolicy::Relatime => handle.atime_due.swap(false, Relaxed),
        };
        if counts && !self.options.read_only {
            self.inodes.read(handle.ino, Instant::now(), clock());
        }
        self.neighbours.on_read(&self.data, &handle.file, offset, len);
        if route == Route::Pages {
            if u64::from(len) == page_bytes() {
                self.data.read_ahead.count_lone_page(&handle.file, move || process::waits_in_fault(thread));
            }
            return self.pages.fill(&handle.file, Fill { fh, thread, range: offset..end }).await;
        }
        // For other handles, the kernel asks whether the file has grown.
        if handle.bypasses_pages && !handle.writable && end > handle.file.size() {
            Box::pin(self.fresh_attr(&Caller::ROOT, handle.ino)).await?;
        }
        let pieces = self.data.reader.read(&handle.file, offset, len).await;
        self.pages.end_direct_read(handle.ino).await;
        pieces
    }
}
