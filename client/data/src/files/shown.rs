//! What programs see of data that is not committed yet: its size and its times. Both stay true after the commit.

use super::inode::Inode;
use super::{Data, write_time};
use holdfast_meta::MetaApi;
use holdfast_proto::pb;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

/// What `Data::show_uncommitted` did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    /// Nothing: all data is committed.
    Committed,
    Uncommitted,
    /// Nothing: a commit decides about size or times. Call `Data::quiet`, and ask the cluster again.
    Unsure,
}

impl<M: MetaApi> Data<M> {
    /// Puts size and times of uncommitted writes into attributes. `mtime_is_set`: utimensat(2) came after them.
    /// `is_final`: as far as they are known now, so the answer is not `Unsure`.
    pub fn show_uncommitted(&self, attr: &mut pb::Attr, mtime_is_set: bool, is_final: bool) -> Shown {
        let Some(inode) = self.inode(attr.ino) else { return Shown::Committed };
        inode.change(|state| {
            if !is_final && (state.times.is_some() || state.is_displaced() || state.write_time.is_open()) {
                return Shown::Unsure;
            }
            if state.dirty.is_empty() {
                return Shown::Committed;
            }
            attr.size = state.size_now();
            if let Some(written) = state.write_time.show(attr, |moment| self.meta.time_at(moment)) {
                attr.ctime = Some(write_time::later(attr.ctime.unwrap_or_default(), written));
                attr.mtime = if mtime_is_set { attr.mtime } else { Some(written) };
            }
            Shown::Uncommitted
        })
    }

    /// Whether others have moved the end of the file since data was appended here.
    pub fn is_displaced(&self, ino: u64) -> bool {
        self.inode(ino).is_some_and(|inode| inode.state.lock().is_displaced())
    }

    pub fn has_waiting_appends(&self, ino: u64) -> bool {
        self.inode(ino).is_some_and(|inode| inode.state.lock().dirty.appended_at().is_some())
    }

    /// Commits what makes attributes unsure. Until the guard is dropped, no other commit of the file begins. So
    /// attributes that are asked for meanwhile are sure. None: the file is not open.
    pub async fn quiet(&self, ino: u64) -> Option<OwnedMutexGuard<()>> {
        let inode = self.inode(ino)?;
        let has_times = inode.state.lock().times.is_some();
        match has_times {
            // The writer gets the error from its own flush.
            true => drop(self.flush_inode(&inode).await),
            false => _ = self.find_place(&inode).await,
        }
        Some(inode.commits.clone().lock_owned().await)
    }

    /// If others have moved the end of the file since data was appended here, commits that data, which moves it to its
    /// place. After a failure it stays where it is, and the result is false.
    pub(super) async fn find_place(&self, inode: &Arc<Inode>) -> bool {
        let is_displaced = inode.state.lock().is_displaced();
        if is_displaced && let Err(error) = self.flush_written(inode).await {
            tracing::warn!(ino = inode.ino, %error, "appended data has no final place yet");
            return false;
        }
        true
    }
}
