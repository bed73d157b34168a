//! Unsaved data that nobody waits for: its writer was killed, its close has failed, or its session is lost.
//!
//! Invariant: such data is committed only if no other client has changed the file since. For appended data, further
//! appends do not count.

use super::inode::{Inode, State};
use super::{Data, OpenFile};
use futures::future::join_all;
use holdfast_common::error::ClientError;
use holdfast_meta::cancellation::Cancellation;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_notes::kinds::Late;
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::{FsErrno, pb};
use std::sync::Arc;
use std::time::Instant;

impl State {
    /// `since`: changes before that time do not count. None: those before the data was written.
    pub fn make_late(&mut self, since: Option<pb::TimeSpec>) {
        if self.dirty.is_empty() || planted(Bug::LateCommit) {
            return;
        }
        self.late_through = self.dirty.last_seq();
        if self.late.is_none() {
            self.late = Some(Late { version: self.base.version, since: since.or(self.base.since) });
            self.commit_in_flight.iter().for_each(|commit| _ = commit.cancel());
        }
    }

    /// The cluster cannot make times conditional. The program that has set them may be alive.
    fn drop_times(&mut self) {
        let is_unsent = self.times_in_flight.as_ref().is_none_or(Cancellation::cancel);
        if is_unsent && self.times.take().is_some() {
            self.times_refused = Some(FsErrno::Io.into());
        }
    }
}

impl<M: MetaApi> Data<M> {
    pub(super) fn now(&self) -> Option<pb::TimeSpec> {
        Some(self.meta.time_at(Instant::now()))
    }

    /// No commit of the data so far conflicts with what the mount knows of the file now.
    pub(super) fn rebase(&self, state: &mut State) {
        state.base = Late { version: state.version, since: self.now() };
    }

    /// A process will never wait for its data. It was alive at that moment.
    pub fn writer_died(&self, process: u32, alive_at: Instant) {
        let since = Some(self.meta.time_at(alive_at));
        for inode in self.dirty_inodes() {
            inode.change(|state| {
                if state.writers.died(process) {
                    state.make_late(since);
                    state.drop_times();
                }
            });
        }
    }

    /// Call it when the last descriptor of a handle is gone. If its close has failed, the program has gone on since.
    pub fn last_descriptor_closed(&self, file: &OpenFile) {
        let since = file.close_failed_at.lock().take();
        if since.is_some() {
            file.inode.change(|state| state.make_late(since));
        }
    }

    /// The living processes that have unsaved data.
    pub fn writers(&self) -> Vec<u32> {
        let mut all: Vec<_> =
            self.dirty_inodes().iter().flat_map(|inode| inode.state.lock().writers.living()).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Whether a change of a dead writer was sent without a condition, and has no answer yet.
    pub fn awaits_answer(&self, ino: u64) -> bool {
        let Some(inode) = self.inode(ino) else { return false };
        let state = inode.state.lock();
        state.commit_in_flight.iter().chain(&state.times_in_flight).any(Cancellation::came_too_late)
    }

    /// Call it after the cluster has refused a late commit. The mount may have missed changes from before the data
    /// became late, and those do not count.
    ///
    /// # Errors
    /// `Superseded`. ESTALE: the file is gone.
    pub(super) async fn pass_earlier_changes(&self, inode: &Inode) -> Result<(), ClientError> {
        let answer = self.meta.query(&own_creds(), pb::GetattrQuery { ino: inode.ino }).await?;
        let attr = answer.reply.attr.unwrap_or_default();
        let ctime = attr.ctime.unwrap_or_default();
        inode.change(|state| {
            state.observe(&attr);
            let late =
                state.late.as_mut().filter(|late| late.version != attr.data_version).ok_or(ClientError::Superseded)?;
            late.since
                .filter(|since| (ctime.sec, ctime.nsec) < (since.sec, since.nsec))
                .ok_or(ClientError::Superseded)?;
            late.version = attr.data_version;
            Ok(())
        })
    }

    /// Commits the data of dead writers, and of a process that is exiting.
    pub async fn flush_left_behind(&self, exiting: Option<u32>) {
        let mut inodes = self.dirty_inodes();
        inodes.retain(|inode| {
            let writers = &inode.state.lock().writers;
            writers.has_dead() || exiting.is_some_and(|process| writers.may_include(process))
        });
        self.flush_or_make_late(&inodes).await;
    }

    /// Commits the data of all files.
    pub async fn flush_all(&self) {
        self.flush_or_make_late(&self.dirty_inodes()).await;
    }

    /// The writers get an error at their own flush.
    async fn flush_or_make_late(&self, inodes: &[Arc<Inode>]) {
        let flush = async |inode| {
            if self.flush_inode(inode).await.is_err() {
                inode.change(|state| state.make_late(self.now()));
            }
        };
        join_all(inodes.iter().map(flush)).await;
    }

    /// The files with uncommitted data, and its bytes.
    pub fn unsaved_files(&self) -> Vec<(u64, u64)> {
        self.dirty_inodes().iter().map(|inode| (inode.ino, inode.state.lock().dirty.bytes())).collect()
    }

    /// Gives all uncommitted data up, because the mount must end.
    pub fn discard_unsaved(&self, error: &ClientError) {
        for inode in self.dirty_inodes() {
            inode.give_up(error, |state| state.is_dirty());
        }
    }
}
