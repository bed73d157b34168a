//! Moves the mtime of a file between the commits of a slow writer. Importers on other machines take a file for complete
//! when its attributes stand still for some seconds. The size waits for the data, so that nobody reads zeros.
//!
//! Invariant: an announcement never goes with the final size. Many tools compare only the size and whole seconds.

use super::Flusher;
use crate::file_state::Announcement;
use crate::inode::Inode;
use crate::session_id::SessionId;
use holdfast_daemon::process::task;
use holdfast_meta::own_creds;
use holdfast_proto::pb;
use std::sync::Arc;
use std::time::Instant;

impl Flusher {
    /// No commit waits for the announcement. The cluster ignores one that a commit has overtaken.
    pub(super) fn announce_writes(self: &Arc<Self>, inode: &Arc<Inode>) {
        let live = SessionId::of(&self.meta);
        let time_at = |moment| self.meta.time_at(moment);
        let announcement = inode.state.lock().announcement_begins(live, Instant::now(), time_at);
        let op = match announcement {
            Some(Announcement::Time(op)) => pb::CommitWriteOp { ino: inode.ino.get(), ..op },
            Some(Announcement::Commit) => return drop(self.flush_in_background(inode)),
            None => return,
        };
        let meta = self.meta.clone();
        let inode = inode.clone();
        task::spawn(async move {
            if let Err(error) = meta.mutate(&own_creds(), op).await {
                tracing::debug!(%error, "other clients learn of a write only with its commit");
            }
            inode.state.lock().announcement_ended();
        });
    }
}
