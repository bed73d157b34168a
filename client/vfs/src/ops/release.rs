//! The end of an open file: its last descriptor and its last mapping are gone. Ends its flock(2) and OFD locks. No
//! application sees the result, so errors of close(2) were reported by `close`.

use crate::inodes::file_locks::Close;
use crate::{Fh, Vfs};
use holdfast_common::error::ClientError;
use holdfast_data::Unsaved;
use holdfast_meta::MetaApi;
use holdfast_notes::kinds;

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// EBADF.
    pub async fn release(&self, fh: Fh) -> Result<(), ClientError> {
        if self.internal.has(fh) {
            self.internal.release(fh);
            return Ok(());
        }
        let handle = self.file(fh)?;
        handle.file.last_descriptor_closed();
        // A close has discarded the pages already, and its program may have made valid changes since.
        let ends_by_munmap = |lost| {
            self.locks.handles_of(handle.ino, lost).contains(&fh) && !self.locks.is_just_closed(handle.ino, lost)
        };
        self.discard_fenced_pages(handle.ino, ends_by_munmap).await;
        if self.ending_lock(handle.ino, Close::Last(fh)).is_some() {
            Box::pin(self.save_data_before_close(None)).await;
        }
        let release = self.locks.begin_release(handle.ino, Close::Last(fh));
        // A mapping may have written after the close. The handle stays in the table until then, so that an unmount
        // finds it.
        let was_whole = handle.file.check_death().is_ok();
        let flushed = self.flush_for_release(&handle, release.strongest, Unsaved::GoesIfOwn).await;
        if let (Err(error), true) = (&flushed, was_whole && handle.file.check_death().is_err()) {
            tracing::error!(ino = handle.ino, %error, "data written through a mapping was lost");
        }
        self.finish_release(release).await;
        self.finish(fh, &handle, was_whole && flushed.is_ok()).await;
        if self.handles.remove_file(fh).is_none() {
            return Ok(()); // an unmount has taken it
        }
        self.pages.release(fh, &handle).await;
        self.data.release(handle.file.clone()).await;
        self.notes.remove::<kinds::Handle>((fh.0, 0));
        self.closed(handle.ino);
        Ok(())
    }
}
