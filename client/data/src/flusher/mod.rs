//! The task that saves what no program asks to save.

use super::Data;
use holdfast_daemon::task;
use holdfast_meta::MetaApi;
use std::sync::atomic::Ordering::Relaxed;

impl<M: MetaApi> Data<M> {
    /// Flushes files that are neither closed nor synced, such as logs. Starts with the first write, and ends with the
    /// mount.
    pub(super) fn start_flusher(&self) {
        if self.flusher_started.swap(true, Relaxed) {
            return;
        }
        self.start_compacting_at_rest();
        let me = self.me.clone();
        let dirty_max = self.tuning.dirty_max;
        task::spawn(async move {
            loop {
                tokio::time::sleep(dirty_max / 4).await;
                let Some(data) = me.upgrade() else { return };
                for inode in data.all_inodes() {
                    data.announce_writes(&inode);
                    data.list_pages_again(&inode);
                    if inode.state.lock().handles == 0 {
                        data.tend_closed(&inode);
                    } else if inode.is_flush_due(dirty_max) {
                        data.flush_in_background(&inode);
                    }
                }
            }
        });
    }
}
