//! Unsaved data that nobody waits for: its writer was killed, its close has failed, or its session is lost.
//!
//! Invariant: such data is committed only if no other client has changed the file since. For appended data, further
//! appends do not count.

use super::Files;
use crate::inode::{Inode, State};
use crate::session_id::SessionId;
use holdfast_common::Ino;
use holdfast_meta::MetaApi;
use holdfast_meta::cancellation::Cancellation;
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

impl<M: MetaApi> Files<M> {
    pub(crate) fn now(&self) -> Option<pb::TimeSpec> {
        Some(self.meta.time_at(Instant::now()))
    }

    /// No commit of the data so far conflicts with what the mount knows of the file now.
    pub(crate) fn rebase(&self, state: &mut State) {
        state.base = Late { version: state.version, since: self.now() };
    }

    /// A process will never wait for its data. It was alive at that moment.
    pub fn writer_died(&self, process: u32, alive_at: Instant) {
        let since = Some(self.meta.time_at(alive_at));
        for inode in self.dirty() {
            inode.change(|state| {
                if state.writers.died(process) {
                    state.make_late(since);
                    state.drop_times();
                }
            });
        }
    }

    /// The living processes that have unsaved data.
    pub fn writers(&self) -> Vec<u32> {
        let mut all: Vec<_> = self.dirty().iter().flat_map(|inode| inode.state.lock().writers.living()).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Whether a change of a dead writer was sent without a condition, and has no answer yet.
    pub fn awaits_answer(&self, ino: Ino) -> bool {
        let Some(inode) = self.get(ino) else { return false };
        let state = inode.state.lock();
        state.commit_in_flight.iter().chain(&state.times_in_flight).any(Cancellation::came_too_late)
    }

    /// The files with uncommitted data, and its bytes.
    pub fn unsaved_files(&self) -> Vec<(Ino, u64)> {
        self.dirty().iter().map(|inode| (inode.ino, inode.state.lock().dirty.bytes())).collect()
    }

    /// The files with data of other sessions than this one, each with the processes that have written it.
    pub fn foreign_files(&self, session: SessionId) -> Vec<(Ino, Vec<u32>)> {
        let foreign = |inode: &Arc<Inode>| {
            let state = inode.state.lock();
            state.dirty.has_foreign(u64::MAX, session).then(|| (inode.ino, state.writers.all()))
        };
        self.dirty().iter().filter_map(foreign).collect()
    }
}
