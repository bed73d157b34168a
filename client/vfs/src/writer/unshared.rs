//! The end of a file that only this mount can use (client/data/src/flusher/unshared.rs). An O_PATH descriptor outlives
//! the last release, so the data is kept until the kernel has evicted the inode. If that takes more than a second, the
//! data is saved.
//!
//! Invariant: unsaved data is dropped only if no program can open or link its file again.

use super::Writer;
use holdfast_common::Ino;
use holdfast_daemon::process::task;
use holdfast_data::{OpenFile, Sharing};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Further files are saved at their release.
const KEPT_MAX: u32 = 1024;
/// The kernel evicts the inode just after the reply to the release. The pause doubles, for a second in all.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
const PAUSES_COUNT: u32 = 10;

/// Has a permit out for each released handle that is kept.
pub(super) struct KeptFiles(Arc<Semaphore>);

impl Default for KeptFiles {
    fn default() -> KeptFiles {
        KeptFiles(Arc::new(Semaphore::new(KEPT_MAX as usize)))
    }
}

impl Writer {
    /// A file was made without a name, or has lost its last one. Only a kernel can tell when it is out of reach.
    pub(crate) fn note_nameless(&self, ino: Ino, sharing: Sharing) {
        if self.pages.kernel().is_some() {
            self.data.set_sharing(ino, sharing);
        }
    }

    /// As `Data::release`. With unshared data, a task does that later, and the file counts as open until then.
    pub(crate) async fn release_data(self: &Arc<Self>, file: Arc<OpenFile>) {
        let place = file.has_unshared_data().then(|| self.kept_files.0.clone().try_acquire_owned());
        let Some(Ok(place)) = place else { return self.data.release(file).await };
        let ino = file.ino;
        self.files.opening(ino).keep();
        let this = self.clone();
        task::spawn(async move {
            this.drop_once_evicted(&file).await;
            this.data.release(file).await;
            this.files.closed(ino);
            drop(place);
        });
    }

    async fn drop_once_evicted(&self, file: &OpenFile) {
        for doublings in 0..PAUSES_COUNT {
            tokio::time::sleep(FIRST_PAUSE * (1 << doublings)).await;
            if self.pages.kernel().is_some_and(|kernel| !kernel.may_have_inode(file.ino)) {
                return self.data.drop_unsent(file);
            }
            if !file.has_unshared_data() {
                return;
            }
        }
    }

    /// Waits until the tasks of `release_data` have ended.
    pub(crate) async fn wait_for_kept_files(&self) {
        drop(self.kept_files.0.acquire_many(KEPT_MAX).await);
    }
}
