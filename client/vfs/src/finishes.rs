//! Tells the change log of the volume, if it has one, that a writer has closed a file. Closes share their requests.

use crate::Vfs;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// Between two requests of a mount. No program waits for that, because the kernel releases files in the background.
const PAUSE: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(crate) struct Finishes {
    are_wanted: AtomicBool,
    waiting: Mutex<VecDeque<pb::FileVersion>>,
    sending: tokio::sync::Mutex<()>,
}

impl<M: MetaApi> Vfs<M> {
    #[doc(hidden)]
    pub fn take_settings(&self, settings: &pb::VolumeSettings) {
        self.finishes.are_wanted.store(settings.keep_changes_s > 0, Relaxed);
    }

    /// Call it when the file's data is committed, and its handle is still there: if this process dies, the next one
    /// gets the release again.
    pub(crate) async fn finish(&self, ino: u64, dir: u64) {
        let Finishes { are_wanted, waiting, sending } = &self.finishes;
        let Some(data_version) = are_wanted.load(Relaxed).then(|| self.data.version(ino)).flatten() else { return };
        let file = pb::FileVersion { ino, data_version };
        if self.meta.owns(dir) {
            return self.send_finishes(vec![file]).await;
        }
        waiting.lock().push_back(file);
        let _turn = sending.lock().await;
        let files: Vec<_> = std::iter::from_fn(|| waiting.lock().pop_front()).take(BACKGROUND_BATCH_MAX).collect();
        if !files.is_empty() {
            let pause = self.kernel().map(|_| tokio::time::sleep(PAUSE));
            self.send_finishes(files).await;
            futures::future::OptionFuture::from(pause).await;
        }
    }

    async fn send_finishes(&self, files: Vec<pb::FileVersion>) {
        if let Err(error) = self.meta.mutate(&own_creds(), pb::FinishOp { files }).await {
            tracing::warn!(%error, "the change log may not say that some files are finished");
        }
    }
}
