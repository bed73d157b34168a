//! Unsaved data whose writer has gone: it was killed in an outage, or has closed the file while there was no room.
//!
//! Invariant: such data is committed only if no other client has changed the file since. Appends are exempt, because
//! they replace nothing.

use super::Data;
use super::inode::{Inode, State};
use super::write_time::later;
use futures::future::join_all;
use holdfast_common::error::ClientError;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_notes::kinds::Late;
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::{FsErrno, pb};
use std::time::Duration;
use tokio::time::Instant;

impl<M: MetaApi> Data<M> {
    /// The condition for data whose writer goes now.
    pub(super) fn late_from_now(&self, state: &State) -> Late {
        // The estimate of the cluster's clock may be behind a change that this mount knows already.
        let since = later(self.meta.time_at(std::time::Instant::now()), state.version_ctime);
        Late { version: state.version, since: Some(since) }
    }

    /// The writer of the file will not wait for its data. Returns when the last unconditional commit expires.
    #[doc(hidden)]
    pub fn mark_late(&self, ino: u64) -> Option<Instant> {
        self.inode(ino).filter(|_| !planted(Bug::LateCommit))?.change(|state| {
            if !state.is_dirty() || state.late.is_some() {
                return None;
            }
            state.late = (!state.dirty.is_empty()).then(|| self.late_from_now(state));
            // The cluster cannot make these conditional. The program that has set them may be alive.
            if state.times.take().is_some() {
                state.times_refused = Some(FsErrno::Io.into());
            }
            std::mem::take(&mut state.withdrawal).withdraw()
        })
    }

    /// A truncation to the same size, such as O_TRUNC of an empty file, keeps the data version. So the commit's
    /// condition misses it, and late data would lengthen what the other client writes next.
    ///
    /// # Errors
    /// ESTALE: the file was modified after the writer of its late data had gone.
    pub(super) async fn check_not_truncated(&self, inode: &Inode) -> Result<(), ClientError> {
        let late = {
            let state = inode.state.lock();
            state.late.filter(|late| late.version == state.version)
        };
        let Some(since) = late.and_then(|late| late.since) else { return Ok(()) };
        let answer = self.meta.query(&own_creds(), pb::GetattrQuery { ino: inode.ino }).await?;
        let attr = answer.reply.attr.unwrap_or_default();
        let is_later = |time: Option<pb::TimeSpec>| time.is_some_and(|it| (it.sec, it.nsec) > (since.sec, since.nsec));
        // Programs can set the mtime to any value, and a chmod or a rename changes only the ctime.
        if is_later(attr.mtime) && is_later(attr.ctime) { Err(FsErrno::Stale.into()) } else { Ok(()) }
    }

    /// Commits the data of all files. Data that cannot be saved is late, and its writers get the error at their own
    /// flush.
    #[doc(hidden)]
    pub async fn flush_all(&self) {
        let mut inodes = self.all_inodes();
        inodes.retain(|inode| inode.state.lock().is_dirty());
        let flush = async |inode| {
            if self.flush_inode(inode).await.is_err() {
                self.mark_late(inode.ino);
            }
        };
        join_all(inodes.iter().map(flush)).await;
    }

    /// As `ObjectStore::is_uploading`.
    #[doc(hidden)]
    pub fn is_uploading(&self) -> bool {
        self.blocks.store.is_uploading()
    }

    /// As `ObjectStore::upload_stall`.
    #[doc(hidden)]
    pub fn upload_stall(&self) -> Duration {
        self.blocks.store.upload_stall()
    }
}
