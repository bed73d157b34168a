//! Committer: takes sealed slices through their uploads to their commit. Data that can never be committed is dropped,
//! and its writers get an error.
//!
//! Invariants: the slices of a file are committed in the order in which they were begun, and only when they are
//! durable. A commit runs to its end, also if its caller stops waiting.

mod merge;
mod renewal;

use crate::chunk_writer::{Batch, UploadJob, Uploads};
use crate::compactor::Compactor;
use crate::config::DataConfig;
use crate::fetcher::Fetcher;
use crate::files::Files;
use crate::inode::{Inode, State};
use crate::layout::range_of;
use crate::session_id::SessionId;
use crate::shortage::is_lack_of_room;
use crate::slice_ids::SliceIds;
use crate::uploader::Uploader;
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_daemon::task;
use holdfast_meta::cancellation::Cancellation;
use holdfast_meta::{MetaApi, MutationContext, own_creds};
use holdfast_notes::kinds::{COMMIT, Late};
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::features::Feature;
use holdfast_proto::{FsErrno, pb};
use merge::{Merge, Merger};
use parking_lot::Mutex;
use renewal::{Reclaim, Renewer};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::OwnedMutexGuard;

/// Slices of a background commit, unless one of them fills a chunk.
const BACKGROUND_SLICES_MIN: usize = 64;
/// After the metadata had no room for inline data, flushes write objects for this long.
const INLINE_PAUSE: Duration = Duration::from_secs(1);

/// A commit is under way, and may choose the time of the data.
struct TimeChoice<'a>(&'a Inode);

impl Drop for TimeChoice<'_> {
    fn drop(&mut self) {
        self.0.change(State::commit_ended);
    }
}

type Committed = Result<Option<pb::Attr>, ClientError>;

/// Commits that go on in a task if their caller stops waiting. Only its answer tells whether a commit has happened.
struct RunningCommits(Option<BoxFuture<'static, Committed>>);

impl RunningCommits {
    async fn ended(&mut self) -> Committed {
        let Some(commits) = &mut self.0 else { return Ok(None) };
        let committed = commits.await;
        self.0 = None;
        committed
    }
}

impl Drop for RunningCommits {
    fn drop(&mut self) {
        if let Some(commits) = self.0.take().filter(|_| !std::thread::panicking())
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(commits);
        }
    }
}

pub struct Committer<M> {
    meta: Arc<M>,
    config: Arc<DataConfig>,
    files: Arc<Files<M>>,
    slice_ids: Arc<SliceIds>,
    uploader: Arc<Uploader>,
    compactor: Arc<Compactor<M>>,
    merger: Merger<M>,
    renewer: Renewer<M>,
    running_uploads: AtomicUsize,
    /// When the metadata last had no room for inline data.
    inline_refused: Mutex<Option<Instant>>,
    /// The writers look for room before they write.
    trusts_writers: AtomicBool,
    /// The cluster has refused a commit for lack of room.
    was_short: AtomicBool,
}

impl<M: MetaApi> Committer<M> {
    pub(crate) fn new(
        files: &Arc<Files<M>>,
        config: &Arc<DataConfig>,
        slice_ids: &Arc<SliceIds>,
        uploader: &Arc<Uploader>,
        fetcher: &Arc<Fetcher<M>>,
        compactor: &Arc<Compactor<M>>,
    ) -> Self {
        Committer {
            renewer: Renewer::new(files.meta().clone(), slice_ids.clone(), uploader.clone(), fetcher.clone()),
            merger: Merger::new(
                files.meta().clone(),
                config.block_bytes,
                slice_ids.clone(),
                uploader.clone(),
                fetcher.clone(),
            ),
            meta: files.meta().clone(),
            config: config.clone(),
            files: files.clone(),
            slice_ids: slice_ids.clone(),
            uploader: uploader.clone(),
            compactor: compactor.clone(),
            running_uploads: AtomicUsize::new(0),
            inline_refused: Mutex::default(),
            trusts_writers: AtomicBool::new(false),
            was_short: AtomicBool::new(false),
        }
    }

    /// `reclaim` runs before data of a lost session is committed.
    pub fn set_reclaim(&self, reclaim: Reclaim) {
        self.renewer.set_reclaim(reclaim);
    }

    /// Seals the slices up to `through`, and begins their uploads. Up to `inline_max` bytes need none.
    pub(crate) fn seal(self: &Arc<Self>, inode: &Arc<Inode>, through: u64, inline_max: u32) {
        let jobs = inode.change(|state| state.dirty.seal(through, inline_max, |session| self.slice_ids.next(session)));
        self.start_uploads(inode, jobs);
    }

    pub(crate) fn start_uploads(self: &Arc<Self>, inode: &Arc<Inode>, jobs: Vec<UploadJob>) {
        for job in jobs {
            self.running_uploads.fetch_add(1, Relaxed);
            let (this, inode) = (self.clone(), inode.clone());
            task::spawn(async move {
                this.uploader.upload(&inode, job).await;
                this.running_uploads.fetch_sub(1, Relaxed);
                inode.progress.notify_waiters();
                this.commit_in_background(&inode);
            });
        }
    }

    pub(crate) fn has_running_uploads(&self) -> bool {
        self.running_uploads.load(Relaxed) > 0
    }

    /// Commits a large file while it is written, so that its close is fast.
    fn commit_in_background(self: &Arc<Self>, inode: &Arc<Inode>) {
        let through = {
            let mut state = inode.state.lock();
            let (count, chunk_filled) = state.dirty.ready_count();
            if state.flushes > 0 || state.committing || !(chunk_filled || count >= BACKGROUND_SLICES_MIN) {
                return;
            }
            state.committing = true;
            state.dirty.last_seq()
        };
        let (this, inode) = (self.clone(), inode.clone());
        task::spawn(async move {
            // commit_through logs a failure, and the application gets it from the next flush.
            let _ = this.commit_through(&inode, through).await;
            inode.state.lock().committing = false;
        });
    }

    /// Commits the stored slices up to `through`.
    ///
    /// # Errors
    /// ENOBUFS: some of them must be uploaded first. Unavailable: the deadline is over, and the commits go on.
    pub(crate) async fn commit_through(self: &Arc<Self>, inode: &Arc<Inode>, through: u64) -> Committed {
        let commit = async {
            let turn = inode.commits.clone().lock_owned().await;
            self.clone().begin_commits(inode.clone(), through, turn).ended().await
        };
        tokio::select! {
            biased;
            committed = commit => committed,
            error = self.meta.overdue() => Err(error),
        }
    }

    fn begin_commits(self: Arc<Self>, inode: Arc<Inode>, through: u64, turn: OwnedMutexGuard<()>) -> RunningCommits {
        RunningCommits(Some(Box::pin(async move {
            let _turn = turn;
            self.commit_in_turn(&inode, through).await
        })))
    }

    async fn commit_in_turn(self: &Arc<Self>, inode: &Arc<Inode>, through: u64) -> Committed {
        let mut last = None;
        let mut merge = Merge::default();
        loop {
            let session = SessionId::of(&*self.meta);
            if inode.state.lock().dirty.has_foreign(through, session) {
                Box::pin(self.renewer.renew_slices(inode)).await?;
                merge = Merge::default();
                continue;
            }
            let (batch, kill_priv) = {
                let state = inode.state.lock();
                let batch = state.dirty.ready(through, self.config.inline_max);
                // The cluster may have refused inline data to the commit that had the turn before this one.
                if batch.seqs.is_empty() && state.dirty.uploads(through) != Uploads::Stored {
                    return Err(FsErrno::NoBufs.into());
                }
                (batch, state.kill_priv)
            };
            if batch.seqs.is_empty() {
                return Ok(last);
            }
            if let Some(refusal) = self.uploader.stage_refusal().filter(|_| self.uploader.names_stuck_block(&batch)) {
                return Err(refusal);
            }
            self.merger.prepare(inode, &batch, &mut merge).await?;
            // The next process of the mount finds the answer by the inode. It stays until the notes say what follows.
            let request = self.files.notes().request(COMMIT + inode.ino.get(), false);
            let cx = MutationContext { request: Some(&request), session: Some(session.get()), cancellation: None };
            match self.commit(cx, inode, &batch, &merge, kill_priv).await {
                Ok(Some(attr)) => {
                    last = Some(attr);
                    merge = Merge::default();
                }
                Ok(None) => {}
                Err(ClientError::SessionLost) => session.await_next(&*self.meta, inode.ino).await?,
                Err(error) => return Err(error),
            }
        }
    }

    /// None: the commit has not happened, and must be sent again.
    async fn commit(
        self: &Arc<Self>,
        cx: MutationContext<'_>,
        inode: &Arc<Inode>,
        batch: &Batch,
        merge: &Merge,
        kill_priv: bool,
    ) -> Committed {
        let cancellation = Cancellation::default();
        let cx = MutationContext { cancellation: Some(&cancellation), ..cx };
        let op = self.commit_op(inode, batch, merge, kill_priv, &cancellation)?;
        let size_before = inode.state.lock().size;
        let _choice = TimeChoice(inode);
        crash_point(Point::CommitBegin);
        let is_conditional = op.is_late;
        let again = pb::CommitWriteOp { is_accepted: true, ..op.clone() };
        let mut answer = self.meta.commit(cx, op).await;
        // The refusal tells this mount to accept no more.
        if answer.as_ref().is_err_and(is_lack_of_room) {
            self.was_short.store(true, Relaxed);
            if self.trusts_writers.load(Relaxed) {
                answer = Box::pin(self.meta.commit(cx, again)).await;
            }
        }
        match answer {
            Ok(reply) => {
                crash_point(Point::CommitDone);
                self.committed(inode, batch, &reply, !merge.patches.is_empty());
                self.compactor.compact_after_commit(inode.ino, &batch.slices, size_before);
                reply.attr.map(Some).ok_or_else(|| ClientError::Protocol("a commit gave no attributes".into()))
            }
            // The next commit has the same slices, on a condition.
            Err(_) if cancellation.is_cancelled() => Ok(None),
            Err(ClientError::Refused(FsErrno::Stale)) if is_conditional => {
                inode.change(State::commit_ended);
                let is_late = inode.state.lock().late.is_some();
                let asked = match merge.version.filter(|_| !is_late) {
                    Some(version) => Box::pin(self.merger.is_overtaken(inode, version)).await.map(drop),
                    None => Box::pin(self.pass_earlier_changes(inode)).await,
                };
                match asked {
                    Err(error @ ClientError::Refused(_)) => Err(self.commit_failed(inode, error).await),
                    Err(error @ ClientError::Superseded) => Err(self.drop_refused(inode, error).await),
                    asked => asked.map(|()| None),
                }
            }
            Err(error @ ClientError::Refused(FsErrno::NoBufs)) => {
                *self.inline_refused.lock() = Some(Instant::now());
                let jobs = inode.change(|state| state.dirty.refuse_inline(|session| self.slice_ids.next(session)));
                self.start_uploads(inode, jobs);
                Err(error)
            }
            Err(error) => Err(self.commit_failed(inode, error).await),
        }
    }

    /// # Errors
    /// The data was given up since the batch was formed.
    fn commit_op(
        &self,
        inode: &Inode,
        batch: &Batch,
        merge: &Merge,
        kill_priv: bool,
        cancellation: &Cancellation,
    ) -> Result<pb::CommitWriteOp, ClientError> {
        let mut slices = [&batch.slices[..], &merge.patches].concat();
        self.config.crypt_inline(&mut slices);
        let mut op = pb::CommitWriteOp { ino: inode.ino.get(), slices, kill_priv, ..Default::default() };
        let level = self.meta.level();
        inode.change(|state| {
            if state.loss.is_some() {
                return Err(FsErrno::Io.into());
            }
            state.in_commit.clone_from(&batch.seqs);
            if state.bases.is_mapped {
                state.bases.committing = batch.slices.iter().map(|slice| slice.slice_id).collect();
            }
            state.commit_in_flight = Some(cancellation.clone());
            let is_last = batch.seqs.len() == state.dirty.count();
            let time = state.write_time.commit_begins(is_last, |moment| self.meta.time_at(moment));
            // At level 7, other appends would supersede appended data.
            let late = state.late.filter(|_| batch.appended_at.is_none() || Feature::LateAppends.is_at(level));
            op.found_version =
                late.map(|late| late.version).into_iter().chain(merge.version).min().unwrap_or(state.version);
            op.is_late = late.is_some() || merge.version.is_some();
            op.appended_at = batch.appended_at;
            op.written = time.map(|time| time.written);
            op.is_seen = time.map(|time| time.is_seen).filter(|_| Feature::CommitCtimes.is_at(level));
            Ok(op)
        })
    }

    /// Call it after the cluster has refused a late commit. The mount may have missed changes from before the data
    /// became late, and those do not count.
    ///
    /// # Errors
    /// `Superseded`. ESTALE: the file is gone.
    async fn pass_earlier_changes(&self, inode: &Inode) -> Result<(), ClientError> {
        let answer = self.meta.query(&own_creds(), pb::GetattrQuery { ino: inode.ino.get() }).await?;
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

    /// `is_patched`: the commit had further slices.
    fn committed(&self, inode: &Inode, batch: &Batch, reply: &pb::EntryReply, is_patched: bool) {
        // Under one lock, so that a read sees the slices as dirty or as committed, and never misses them.
        inode.change(|state| {
            if let Some(attr) = &reply.attr {
                let end = batch.slices.last().map(|slice| range_of(slice).end);
                let moved = batch.appended_at.is_some() && end != Some(attr.size);
                state.commit(attr, reply.found_version, moved || is_patched, &batch.slices);
            }
            state.dirty.remove(&batch.seqs);
            state.rebase_pages(&batch.slices);
            state.commit_ended();
            state.slices_removed();
            if let Some(attr) = reply.attr.filter(|_| !state.dirty.is_empty()) {
                state.base = Late { version: attr.data_version, since: self.files.now() };
                state.late = state.late.map(|late| Late { version: attr.data_version, ..late });
            }
            state.kill_priv &= !state.dirty.is_empty();
            state.dirty_since = if state.dirty.is_empty() { None } else { Some(Instant::now()) };
        });
    }

    /// The data stays for another attempt, unless its file is gone, or nobody knows whether it was committed.
    async fn commit_failed(&self, inode: &Inode, error: ClientError) -> ClientError {
        match &error {
            ClientError::Refused(FsErrno::Stale | FsErrno::NoEnt) => return self.drop_refused(inode, error).await,
            // The caller repeats the commit under the next session.
            ClientError::SessionLost => {}
            ClientError::Refused(_) => {
                tracing::warn!(ino = inode.ino.get(), %error, "commit refused; the data is kept and tried again");
            }
            _ => drop(inode.give_up(&error, |state| state.is_dirty())),
        }
        error
    }

    /// Gives up data that the cluster will never take, and deletes its objects.
    async fn drop_refused(&self, inode: &Inode, error: ClientError) -> ClientError {
        let unnamed = inode.give_up(&error, |state| state.is_dirty());
        self.uploader.delete_unnamed(&unnamed).await;
        error
    }

    /// As `Inode::give_up`. Also deletes the objects, unless a running commit may name them or the store is away.
    pub(crate) async fn discard(&self, inode: &Inode, error: &ClientError, is_due: impl FnOnce(&mut State) -> bool) {
        let turn = inode.commits.try_lock();
        let unnamed = inode.give_up(error, is_due);
        if turn.is_ok() && matches!(error, ClientError::Refused(_)) {
            self.uploader.delete_unnamed(&unnamed).await;
        }
    }

    /// Whether there is written data that a flush can commit at once.
    pub fn has_one_commit(&self, ino: Ino) -> bool {
        self.files.get(ino).is_some_and(|inode| self.is_one_commit(&inode.state.lock()))
    }

    pub(crate) fn is_one_commit(&self, state: &State) -> bool {
        !state.dirty.is_empty() && state.dirty.is_one_commit(self.inline_max())
    }

    /// Most bytes that a flush may commit inline now.
    pub(crate) fn inline_max(&self) -> u32 {
        let is_refused = self.inline_refused.lock().is_some_and(|at| at.elapsed() < INLINE_PAUSE);
        if is_refused { 0 } else { self.config.inline_max }
    }

    /// The caller keeps to the volume's limits. So the cluster need not.
    pub fn trust_writers(&self) {
        self.trusts_writers.store(true, Relaxed);
    }

    /// Whether the cluster has refused a commit for lack of room, and has not been seen to have room since.
    pub(crate) fn was_short(&self) -> bool {
        self.was_short.load(Relaxed)
    }

    /// # Errors
    /// ENOSPC: the disks of the nodes are still full.
    pub(crate) async fn check_room(&self, ino: Ino) -> Result<(), ClientError> {
        if self.was_short() {
            // Only full nodes refuse a commit of nothing.
            match self.meta.mutate(&own_creds(), pb::CommitWriteOp { ino: ino.get(), ..Default::default() }).await {
                Err(error) if is_lack_of_room(&error) => return Err(error),
                _ => self.was_short.store(false, Relaxed),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Tuning;
    use crate::model_test::{fixture, small};
    use crate::testing::FileCalls;

    #[tokio::test]
    async fn a_refusal_for_lack_of_room_keeps_the_data_and_is_remembered_until_the_cluster_has_room() {
        let f = fixture(DataConfig { inline_max: 100, ..small() }, Tuning::default()).await;
        let (committer, file) = (&f.data.committer, f.data.open(&f.meta.create(Ino::new(3))));
        f.data.write(&file, 0, "x".into()).await.expect("write");
        committer.seal(&file.inode, 1, 100);
        f.meta.fail_next_commit(FsErrno::NoSpc.into());
        assert_eq!(committer.commit_through(&file.inode, 1).await, Err(FsErrno::NoSpc.into()));
        assert!(committer.was_short());
        assert_eq!(committer.check_room(Ino::new(3)).await, Ok(()));
        assert!(!committer.was_short());
        let attr = committer.commit_through(&file.inode, 1).await.expect("commits");
        assert_eq!(attr.map(|attr| attr.size), Some(1));
    }
}
