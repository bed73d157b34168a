//! Files without a name that only this mount can use, such as scratch files. No other client waits for their data.
//!
//! Invariant: a file is `Sharing::Unshared` only while no other client can read it.
//!
//! A close leaves the data of such a file in memory. Full blocks, fsync, the end of a lock and the background flush
//! upload as in any file. The library saves such files at their close.
//!
//! - A file from `O_TMPFILE` is unshared until linkat(2), which flushes it.
//! - Of a file that this mount has removed, the first close with data asks the leader (`OrphanUseQuery`, feature level
//!   8). It is unshared if it lies in no other session's interest (`client/meta/src/requests/interest.rs`). A file in
//!   the trash has a name.

use super::Flusher;
use crate::file_state::Sharing;
use crate::open_file::OpenFile;
use holdfast_common::Ino;
use holdfast_meta::own_creds;
use holdfast_proto::pb;
use std::sync::atomic::Ordering::Relaxed;

impl Flusher {
    /// Does nothing for a file that has neither a handle nor unsaved data.
    pub fn set_sharing(&self, ino: Ino, sharing: Sharing) {
        self.files.get(ino).inspect(|inode| inode.change(|state| state.set_sharing(sharing)));
    }

    /// True: the file is unshared, so its data stays in memory, and this handle no longer counts as its writer.
    pub async fn skip_if_unshared(&self, file: &OpenFile) -> bool {
        let must_ask = {
            let state = file.inode.state.lock();
            state.sharing() == Sharing::Removed && !state.dirty().is_empty()
        };
        if must_ask {
            let sharing = Box::pin(self.ask_for_sharing(file.ino)).await;
            file.inode.change(|state| state.set_sharing(sharing));
        }
        let is_unshared = file.inode.state.lock().sharing() == Sharing::Unshared;
        if is_unshared {
            file.wrote.store(false, Relaxed);
        }
        is_unshared
    }

    /// A removed file never gets a name again, so an unshared one stays unshared.
    async fn ask_for_sharing(&self, ino: Ino) -> Sharing {
        match self.meta.query(&own_creds(), pb::OrphanUseQuery { ino: ino.get() }).await {
            Ok(answer) if answer.reply.is_unshared => Sharing::Unshared,
            Ok(_) | Err(_) => Sharing::Shared,
        }
    }

    /// Call it when no program can reach an unshared file any more. Blocks whose upload has begun stay for a commit:
    /// then the cluster has their objects deleted, which this mount may not be allowed to do.
    pub fn drop_unsent(&self, file: &OpenFile) {
        file.inode.change(|state| state.became_unreachable());
    }
}
