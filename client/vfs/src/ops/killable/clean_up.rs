//! The end of a request whose caller was killed. The kernel got an error for it, and does not know what it has done.

use crate::abandoned::{Footprint, Kind};
use crate::{Fh, Vfs};
use holdfast_common::Ino;

/// What a reply would have given to the kernel.
#[derive(Clone, Copy, Debug)]
pub enum Undelivered {
    Nothing,
    Attr(Ino),
    Handle(Fh),
}

impl Vfs {
    /// Brings the kernel up to date after the work has ended. `result`: None if it has failed, perhaps half done.
    pub(super) async fn clean_up(&self, footprint: &Footprint, result: Option<Undelivered>) {
        if matches!(footprint.kind, Kind::ChangesInode) {
            self.pages.kernel_has_missed(footprint.ino, true);
        }
        match result {
            None | Some(Undelivered::Nothing) => {}
            Some(Undelivered::Attr(ino)) => self.pages.kernel_has_missed(ino, false),
            Some(Undelivered::Handle(fh)) => Box::pin(self.undo_open(fh)).await,
        }
    }

    /// Closes a file or directory of which the kernel does not know.
    pub(crate) async fn undo_open(&self, fh: Fh) {
        if let Ok(handle) = self.files.file(fh) {
            // The reply may have told the kernel to drop its pages.
            self.pages.kernel_has_missed(handle.ino, true);
            self.writer.leave_unfinished(fh);
        }
        if self.release(fh).await.is_err() {
            self.releasedir(fh);
        }
    }
}
