//! Saves what no program asks to save: files that are neither closed nor synced, such as logs, and closed files whose
//! flush has failed.

use super::Flusher;
use crate::file_state::{Discard, Sharing};
use crate::inode::Inode;
use crate::open_file::OpenFile;
use crate::shortage::is_final;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_meta::own_creds;
use holdfast_proto::{FsErrno, pb};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

impl Flusher {
    /// Starts with the first write, and ends with the mount.
    pub(crate) fn start_timer(self: &Arc<Self>) {
        if self.has_timer.swap(true, Relaxed) {
            return;
        }
        let me = Arc::downgrade(self);
        let dirty_max = self.config.tuning.dirty_max;
        task::spawn(async move {
            loop {
                tokio::time::sleep(dirty_max / 4).await;
                let Some(this) = me.upgrade() else { return };
                this.files.tell_page_bases();
                for inode in this.files.all() {
                    this.announce_writes(&inode);
                    let is_open = inode.state.lock().is_open();
                    let is_due = inode.state.lock().is_flush_due(Instant::now(), dirty_max);
                    if !is_open {
                        this.tend_closed(&inode);
                    } else if is_due && inode.times_turn.try_lock().is_ok() {
                        this.flush_in_background(&inode);
                    }
                }
            }
        });
    }

    /// A program can map the file for writing from now on.
    pub fn allow_mappings(self: &Arc<Self>, file: &OpenFile) {
        self.files.allow_mappings(&file.inode);
        self.start_timer();
    }

    fn tend_closed(self: &Arc<Self>, inode: &Arc<Inode>) {
        let (this, inode) = (self.clone(), inode.clone());
        task::spawn(async move {
            if let Ok(_turn) = inode.flush_turn.try_lock() {
                this.save_closed(&inode).await;
            }
        });
    }

    /// Tries again to save a file that is closed. Its removal ends that.
    async fn save_closed(&self, inode: &Arc<Inode>) {
        let asked = self.meta.query(&own_creds(), pb::GetattrQuery { ino: inode.ino.get() }).await;
        // Its close has succeeded, and an O_PATH descriptor may still lead to it.
        let is_unshared = inode.state.lock().sharing() == Sharing::Unshared;
        let saved = match asked.map(|answer| answer.reply.attr.unwrap_or_default()) {
            Ok(pb::Attr { nlink: 0, .. }) if !is_unshared => Err(FsErrno::Stale.into()),
            Err(ClientError::Refused(FsErrno::Stale)) => Err(FsErrno::Stale.into()),
            _ => self.flush_inode(inode).await,
        };
        if let Some(error) = saved.err().filter(is_final) {
            self.committer.discard(inode, &Discard::of_refusal(&error), |state| !state.is_open()).await;
        }
        self.files.forget_if_closed(inode);
    }

    /// The last attempt for all such files. False: some data is lost.
    pub async fn save_all_closed(&self) -> bool {
        let mut is_saved = true;
        for inode in self.files.all().iter().filter(|inode| inode.is_left_dirty()) {
            self.save_closed(inode).await;
            is_saved &= !inode.is_left_dirty();
            self.committer.discard(inode, &Discard::ForcedEnd(FsErrno::NoSpc.into()), |_| true).await;
        }
        is_saved
    }
}
