//! Committer: takes sealed slices through their uploads to their commit. Data that can never be committed is dropped,
//! and its writers get an error.
//!
//! Invariants: the slices of a file are committed in the order in which they were begun, and only when they are
//! durable. A commit runs to its end, also if its caller stops waiting.

mod merge;
mod renewal;

pub(crate) use renewal::Reclaim;

use crate::chunk_writer::{Batch, Renewal, UploadJob, Uploads};
use crate::compactor::Compactor;
use crate::config::DataConfig;
use crate::fetcher::Fetcher;
use crate::file_state::{Continuation, Discard, FileState};
use crate::files::Files;
use crate::inode::Inode;
use crate::session_id::SessionId;
use crate::shortage::is_lack_of_room;
use crate::slice_ids::SliceIds;
use crate::uploader::Uploader;
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_meta::cancellation::Cancellation;
use holdfast_meta::{Meta, MutationContext, own_creds};
use holdfast_notes::kinds::COMMIT;
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::{FsErrno, pb};
use merge::{Merge, Merger};
use parking_lot::Mutex;
use renewal::Renewer;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::OwnedMutexGuard;

/// Slices of a background commit, unless one of them fills a chunk.
const BACKGROUND_SLICES_MIN: usize = 64;
/// After the metadata had no room for inline data, flushes write objects for this long.
const INLINE_PAUSE: Duration = Duration::from_secs(1);

/// Ends the commit in the state of its file, unless an answer has done that.
struct CommitGuard<'a>(&'a Inode);

impl Drop for CommitGuard<'_> {
    fn drop(&mut self) {
        self.0.change(FileState::commit_failed);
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

pub struct Committer {
    meta: Meta,
    config: Arc<DataConfig>,
    files: Arc<Files>,
    slice_ids: Arc<SliceIds>,
    uploader: Arc<Uploader>,
    compactor: Arc<Compactor>,
    merger: Merger,
    renewer: Renewer,
    running_uploads: AtomicUsize,
    /// When the metadata last had no room for inline data.
    inline_refused: Mutex<Option<Instant>>,
    /// The writers look for room before they write.
    trusts_writers: AtomicBool,
    /// The cluster has refused a commit for lack of room.
    was_short: AtomicBool,
}

impl Committer {
    pub(crate) fn new(
        files: &Arc<Files>,
        config: &Arc<DataConfig>,
        slice_ids: &Arc<SliceIds>,
        uploader: &Arc<Uploader>,
        fetcher: &Arc<Fetcher>,
        compactor: &Arc<Compactor>,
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
        let jobs = inode.change(|state| state.seal(through, inline_max, |session| self.slice_ids.next(session)));
        self.start_uploads(inode, jobs);
    }

    /// The same for all slices, as soon as no append is half written. Returns the number of the last one.
    pub(crate) async fn seal_all(self: &Arc<Self>, inode: &Arc<Inode>) -> u64 {
        loop {
            let mut progress = std::pin::pin!(inode.progress.notified());
            progress.as_mut().enable();
            let sealed = inode.change(|state| {
                let through = state.begin_seal(tokio::time::Instant::now().into_std())?;
                Ok((through, state.seal(through, self.inline_max(), |session| self.slice_ids.next(session))))
            });
            match sealed {
                Ok((through, jobs)) => {
                    self.start_uploads(inode, jobs);
                    return through;
                }
                Err(Continuation::NextPart) => progress.await,
                Err(Continuation::NextRequest { tick, .. }) => {
                    let _ = Box::pin(tokio::time::timeout_at(tick.into(), progress)).await;
                }
            }
        }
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
        let Some(through) = inode.state.lock().begin_background_commit(BACKGROUND_SLICES_MIN) else { return };
        let (this, inode) = (self.clone(), inode.clone());
        task::spawn(async move {
            // commit_through logs a failure, and the application gets it from the next flush.
            let _ = this.commit_through(&inode, through).await;
            inode.state.lock().background_commit_ended();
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
            let mut session = SessionId::of(&self.meta);
            if inode.state.lock().dirty().has_foreign(through, session) {
                session = Box::pin(self.renewer.take_over(inode)).await?;
            }
            let batch = {
                let state = inode.state.lock();
                let batch = state.dirty().ready(through, self.config.inline_max);
                // The cluster may have refused inline data to the commit that had the turn before this one.
                if batch.seqs.is_empty() && state.dirty().uploads(through) != Uploads::Stored {
                    return Err(FsErrno::NoBufs.into());
                }
                batch
            };
            if batch.seqs.is_empty() {
                return Ok(last);
            }
            if let Some(refusal) = self.uploader.stage_refusal().filter(|_| self.uploader.names_stuck_block(&batch)) {
                return Err(refusal);
            }
            self.merger.prepare(inode, &batch, session, &mut merge).await?;
            match self.commit(inode, &batch, session, &merge).await {
                Ok(Some(attr)) => {
                    last = Some(attr);
                    merge = Merge::default();
                }
                Ok(None) => {}
                Err(ClientError::SessionLost) => {
                    session.await_next(&self.meta, inode.ino).await?;
                    merge = Merge::default();
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// None: the commit has not happened, and must be sent again.
    async fn commit(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        batch: &Batch,
        session: SessionId,
        merge: &Merge,
    ) -> Committed {
        let cancellation = Cancellation::default();
        // The next process of the mount finds the answer by the inode. It stays until the notes say what follows.
        let request = self.files.notes().request(COMMIT + inode.ino.get(), false);
        let session_id = Some(session.get());
        let cx = MutationContext { request: Some(&request), session: session_id, cancellation: Some(&cancellation) };
        let time_at = |moment| self.meta.time_at(moment);
        let mut op = inode.change(|state| {
            state.commit_begins(batch, merge.condition(), cancellation.clone(), self.files.moment(), time_at)
        })?;
        let running = CommitGuard(inode);
        op.ino = inode.ino.get();
        self.config.crypt_inline(&mut op.slices);
        let size_before = inode.state.lock().committed_size();
        let is_conditional = op.is_late || op.late.is_some() || !op.merged.is_empty();
        crash_point(Point::CommitBegin);
        let error = match self.send(cx, op).await {
            Ok(reply) => {
                crash_point(Point::CommitDone);
                let Some(attr) = reply.attr else {
                    return Err(self
                        .commit_failed(inode, ClientError::Protocol("a commit gave no attributes".into()))
                        .await);
                };
                inode.change(|state| state.commit_succeeded(batch, &attr, reply.found_version, Instant::now()));
                self.compactor.compact_after_commit(inode.ino, &batch.slices, size_before);
                return Ok(Some(attr));
            }
            Err(error) => error,
        };
        drop(running);
        let has_foreign = inode.state.lock().dirty().has_foreign(batch.through(), session);
        match error {
            // The next commit has the same slices, as late ones.
            _ if cancellation.is_cancelled() => Ok(None),
            ClientError::Refused(FsErrno::Stale) if is_conditional => {
                Box::pin(self.condition_failed(inode, batch, merge)).await.map(|()| None)
            }
            ClientError::Refused(FsErrno::NoBufs) => {
                *self.inline_refused.lock() = Some(Instant::now());
                let jobs = inode.change(|state| state.inline_refused(|session| self.slice_ids.next(session)));
                self.start_uploads(inode, jobs);
                Err(error)
            }
            ClientError::Refused(errno) if has_foreign && errno != FsErrno::Stale && !is_lack_of_room(&error) => {
                Box::pin(self.renewer.copy_slices(inode, session, Renewal::Through(batch.through())))
                    .await
                    .map(|()| None)
            }
            _ => Err(self.commit_failed(inode, error).await),
        }
    }

    async fn send(&self, cx: MutationContext<'_>, op: pb::CommitWriteOp) -> Result<pb::EntryReply, ClientError> {
        let again = pb::CommitWriteOp { is_accepted: true, ..op.clone() };
        let answer = self.meta.commit(cx, op).await;
        // The refusal tells this mount to accept no more.
        if answer.as_ref().is_err_and(is_lack_of_room) {
            self.was_short.store(true, Relaxed);
            if self.trusts_writers.load(Relaxed) {
                return Box::pin(self.meta.commit(cx, again)).await;
            }
        }
        answer
    }

    /// Call it after the cluster has refused a conditional commit with ESTALE. Ok: the batch may be sent again.
    async fn condition_failed(&self, inode: &Inode, batch: &Batch, merge: &Merge) -> Result<(), ClientError> {
        let attr = match self.meta.query(&own_creds(), pb::GetattrQuery { ino: inode.ino.get() }).await {
            Ok(answer) => answer.reply.attr.unwrap_or_default(),
            Err(error @ ClientError::Refused(_)) => return Err(self.commit_failed(inode, error).await),
            Err(error) => return Err(error),
        };
        inode.observe(&attr);
        let level = self.meta.level();
        let may_repeat = inode.change(|state| {
            if !state.has_history(batch, level) {
                return state.pass_earlier_changes(batch, &attr);
            }
            let is_overtaken = merge.condition().found.is_some_and(|found| found.version < state.version());
            is_overtaken || state.dirty().late_of(batch).is_none()
        });
        if may_repeat { Ok(()) } else { Err(self.drop_refused(inode, &Discard::OrderUnknown).await) }
    }

    /// The data stays for another attempt, unless its file is gone, or nobody knows whether it was committed.
    async fn commit_failed(&self, inode: &Inode, error: ClientError) -> ClientError {
        match &error {
            ClientError::Refused(FsErrno::Stale | FsErrno::NoEnt) => {
                self.drop_refused(inode, &Discard::FileRemoved).await;
            }
            // The caller repeats the commit under the next session.
            ClientError::SessionLost => {}
            ClientError::Refused(_) => {
                tracing::warn!(ino = inode.ino.get(), %error, "commit refused; the data is kept and tried again");
            }
            _ => drop(inode.discard(&Discard::OutcomeUnknown(error.clone()))),
        }
        error
    }

    /// Gives up data that the cluster will never take, deletes its objects, and returns the error for its writers.
    async fn drop_refused(&self, inode: &Inode, reason: &Discard) -> ClientError {
        let unnamed = inode.discard(reason);
        self.uploader.delete_unnamed(&unnamed).await;
        reason.error()
    }

    /// As `Inode::discard_if`. Also deletes the objects, unless a running commit may name them or the store is away.
    pub(crate) async fn discard(&self, inode: &Inode, reason: &Discard, is_due: impl FnOnce(&FileState) -> bool) {
        let turn = inode.commits.try_lock();
        let unnamed = inode.discard_if(reason, is_due);
        if turn.is_ok() && matches!(reason.error(), ClientError::Refused(_)) {
            self.uploader.delete_unnamed(&unnamed).await;
        }
    }

    /// Whether there is written data that a flush can commit at once.
    pub fn has_one_commit(&self, ino: Ino) -> bool {
        self.files.get(ino).is_some_and(|inode| self.is_one_commit(&inode.state.lock()))
    }

    pub(crate) fn is_one_commit(&self, state: &FileState) -> bool {
        !state.dirty().is_empty() && state.dirty().is_one_commit(self.inline_max())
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
