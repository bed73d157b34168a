//! Moves the mtime of a file between the commits of a slow writer. Importers on other machines take a file for complete
//! when its attributes stand still for some seconds. The size waits for the data, so that nobody reads zeros.

use super::Data;
use super::inode::Inode;
use holdfast_daemon::task;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::features::Feature;
use holdfast_proto::pb;
use std::sync::Arc;
use std::time::Instant;

impl<M: MetaApi> Data<M> {
    /// No commit waits for the announcement. The cluster ignores one that a commit has overtaken.
    pub(super) fn announce_writes(&self, inode: &Inode) {
        let Ok(turn) = Arc::clone(&inode.announcing).try_lock_owned() else { return };
        let Some(op) = self.announcement(inode) else { return };
        let meta = self.meta.clone();
        task::spawn(async move {
            if let Err(error) = meta.mutate(&own_creds(), op).await {
                tracing::debug!(%error, "other clients learn of a write only with its commit");
            }
            drop(turn);
        });
    }

    fn announcement(&self, inode: &Inode) -> Option<pb::CommitWriteOp> {
        let session = self.meta.session();
        let mut state = inode.state.lock();
        let is_live = !state.dirty.is_empty() && state.late.is_none() && !state.dirty.has_foreign(u64::MAX, session);
        if !is_live || state.times.is_some() || !Feature::AnnouncedWrites.is_at(self.meta.level()) {
            return None;
        }
        let moment = state.write_time.take_announcement(Instant::now())?;
        let written = state.write_time.shown().or_else(|| Some(self.meta.time_at(moment)));
        Some(pb::CommitWriteOp { ino: inode.ino, written, found_version: state.version, ..Default::default() })
    }
}
