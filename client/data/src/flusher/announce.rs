//! Moves the mtime of a file between the commits of a slow writer. Importers on other machines take a file for complete
//! when its attributes stand still for some seconds. The size waits for the data, so that nobody reads zeros.
//!
//! Invariant: an announcement never goes with the final size. Many tools compare only the size and whole seconds.

use super::Flusher;
use crate::inode::Inode;
use crate::session_id::SessionId;
use holdfast_daemon::task;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::pb;
use std::sync::Arc;
use std::time::Instant;

/// How other clients learn that a file is being written.
enum Announcement {
    Time(pb::CommitWriteOp),
    /// The file is overwritten in place, so its new mtime needs its new contents.
    Commit,
}

impl<M: MetaApi> Flusher<M> {
    /// No commit waits for the announcement. The cluster ignores one that a commit has overtaken.
    pub(super) fn announce_writes(self: &Arc<Self>, inode: &Arc<Inode>) {
        let Ok(turn) = Arc::clone(&inode.announcing).try_lock_owned() else { return };
        let op = match self.announcement(inode) {
            Some(Announcement::Time(op)) => op,
            Some(Announcement::Commit) => return drop(self.flush_in_background(inode)),
            None => return,
        };
        let meta = self.meta.clone();
        task::spawn(async move {
            if let Err(error) = meta.mutate(&own_creds(), op).await {
                tracing::debug!(%error, "other clients learn of a write only with its commit");
            }
            drop(turn);
        });
    }

    fn announcement(&self, inode: &Inode) -> Option<Announcement> {
        let session = SessionId::of(&*self.meta);
        let mut state = inode.state.lock();
        let is_live = !state.dirty.is_empty() && state.late.is_none() && !state.dirty.has_foreign(u64::MAX, session);
        if !is_live || state.times.is_some() {
            return None;
        }
        if !state.write_time.take_announcement(Instant::now()) {
            return None;
        }
        if state.size_now() == state.size {
            return (state.flushes == 0).then_some(Announcement::Commit);
        }
        let written = state.write_time.interim(|moment| self.meta.time_at(moment));
        let op =
            pb::CommitWriteOp { ino: inode.ino.get(), written, found_version: state.version, ..Default::default() };
        Some(Announcement::Time(op))
    }
}
