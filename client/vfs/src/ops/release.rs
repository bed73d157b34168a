//! The end of an open file: its last descriptor and its last mapping are gone. Ends its flock(2) and OFD locks. No
//! application sees the result, so errors of close(2) were reported by `close`.

use crate::inodes::file_locks::Close;
use crate::{Fh, Vfs};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_data::OnFailure;

impl Vfs {
    /// # Errors
    /// EBADF.
    pub fn release(&self, fh: Fh) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            if self.internal.has(fh) {
                self.internal.release(fh);
                return Ok(());
            }
            let handle = self.files.file(fh)?;
            self.data.last_descriptor_closed(&handle.file);
            self.locks.discard_fenced_at_release(handle.ino, fh).await;
            if self.locks.ending_lock(handle.ino, Close::Last(fh)).is_some() {
                Box::pin(self.writer.save_data_before_close(None)).await;
            }
            let release = self.locks.begin_release(handle.ino, Close::Last(fh));
            // A mapping may have written after the close. The handle stays in the table until then, so that an unmount
            // finds it.
            let was_whole = handle.file.check_death().is_ok();
            let flushed = self.writer.flush_for_release(&handle, release.strongest, OnFailure::DiscardIfOwn).await;
            if let (Err(error), true) = (&flushed, was_whole && handle.file.check_death().is_err()) {
                tracing::error!(ino = handle.ino.get(), %error, "data written through a mapping was lost");
            }
            self.locks.finish_release(release).await;
            self.writer.finish(fh, &handle, was_whole && flushed.is_ok()).await;
            if self.files.remove_file(fh).is_none() {
                return Ok(()); // an unmount has taken it
            }
            self.pages.release(fh, &handle).await;
            self.writer.release_data(handle.file.clone()).await;
            self.files.released(fh, handle.ino);
            Ok(())
        })
    }
}
