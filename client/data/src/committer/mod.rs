//! Commits uploaded slices in the order in which they were written. A flush brings all dirty data there. Data that can
//! never be committed is dropped, and its writers get an error.

use super::chunk_writer::{Batch, Uploads};
use super::inode::{Inode, State};
use super::layout::range_of;
use super::merge::Merge;
use super::shortage::{FULL_PAUSE, is_final, is_lack_of_room};
use super::{Data, OpenFile, Unsaved};
use futures::future::BoxFuture;
use holdfast_blocks::keys::BlockName;
use holdfast_common::error::ClientError;
use holdfast_daemon::task;
use holdfast_meta::cancellation::Cancellation;
use holdfast_meta::{MetaApi, await_next_session, pinned};
use holdfast_notes::kinds::{COMMIT, Late};
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::features::Feature;
use holdfast_proto::{FsErrno, pb};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinHandle;

/// Slices of a background commit, unless one of them fills a chunk.
const BACKGROUND_SLICES_MIN: usize = 64;
/// After the metadata had no room for inline data, flushes write objects for this long.
const INLINE_PAUSE: Duration = Duration::from_secs(1);

/// Counts a flush while it runs.
struct FlushGuard<'a>(&'a Inode);

impl<'a> FlushGuard<'a> {
    fn new(inode: &'a Inode) -> Self {
        inode.state.lock().flushes += 1;
        FlushGuard(inode)
    }
}

impl Drop for FlushGuard<'_> {
    fn drop(&mut self) {
        self.0.state.lock().flushes -= 1;
    }
}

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

impl<M: MetaApi> Data<M> {
    /// Commits the data of all files. Data that cannot be saved stays for the next flush.
    ///
    /// # Errors
    /// That of the first such file.
    pub async fn try_flush_all(&self) -> Result<(), ClientError> {
        let inodes = self.dirty_inodes();
        let results = futures::future::join_all(inodes.iter().map(|inode| self.flush_inode(inode))).await;
        results.into_iter().try_for_each(|result| result.map(drop))
    }

    /// Uploads and commits all data written before the call.
    ///
    /// # Errors
    /// The data could not be saved, and the next flush tries again. Or the file has lost data.
    pub(super) async fn flush_written(&self, inode: &Arc<Inode>) -> Result<Option<pb::Attr>, ClientError> {
        let through = {
            let state = inode.state.lock();
            if state.dirty.is_empty() {
                return state.loss.clone().map_or(Ok(None), Err);
            }
            state.dirty.last_seq()
        };
        let _guard = FlushGuard::new(inode);
        let attr = loop {
            let inline_max = self.inline_max();
            let jobs = inode.change(|state| state.dirty.seal(through, inline_max, |session| self.slice_id(session)));
            self.start_uploads(inode, jobs);
            let uploaded = self.wait_uploaded(inode, through).await;
            // A proxy refuses the blocks of a lost session. They get other names first.
            if uploaded.is_err() && !inode.state.lock().dirty.has_foreign(through, self.meta.session()) {
                uploaded?;
            }
            match self.commit_through(inode, through).await {
                Err(ClientError::Refused(FsErrno::NoBufs)) => {}
                committed => break committed?,
            }
        };
        crash_point(Point::FlushDone);
        inode.check().map(|()| attr)
    }

    /// The flush of a handle: uploads and commits all data written to its file. Returns the attributes of the last
    /// commit, if there was one.
    ///
    /// # Errors
    /// The data could not be saved, and `unsaved` says what has become of it. Or the file has lost data before.
    pub async fn save(&self, file: &OpenFile, unsaved: Unsaved) -> Result<Option<pb::Attr>, ClientError> {
        let (inode, wrote) = (&file.inode, file.wrote.swap(false, Relaxed));
        let through = inode.state.lock().dirty.last_seq();
        let began = tokio::time::Instant::now();
        let mut flushed = self.flush_inode(inode).await;
        let may_pass = |error: &ClientError| match self.config.waits {
            true => is_lack_of_room(error) || matches!(error, ClientError::Object(_)),
            false => is_lack_of_room(error) && began.elapsed() < self.tuning.memory_wait_max,
        };
        while unsaved == Unsaved::Goes && flushed.as_ref().is_err_and(may_pass) && inode.check().is_ok() {
            tokio::time::sleep(FULL_PAUSE).await;
            flushed = self.flush_inode(inode).await;
        }
        inode.state.lock().streamed_bytes = 0;
        let is_failed_close = unsaved == Unsaved::GoesIfOwn && wrote && flushed.is_err();
        *file.close_failed_at.lock() = if is_failed_close { self.now() } else { None };
        let Err(error) = &flushed else { return flushed };
        if unsaved == Unsaved::Goes || (is_failed_close && is_final(error)) {
            self.discard(inode, error, |state| state.dirty.has_any(through) || state.times.is_some()).await;
        } else {
            file.wrote.fetch_or(wrote, Relaxed);
        }
        flushed
    }

    /// As `Inode::give_up`. Also deletes the objects, unless a running commit may name them or the store is away.
    pub(super) async fn discard(&self, inode: &Inode, error: &ClientError, is_due: impl FnOnce(&mut State) -> bool) {
        let turn = inode.commits.try_lock();
        let unnamed = inode.give_up(error, is_due);
        if turn.is_ok() && matches!(error, ClientError::Refused(_)) {
            self.delete_unnamed(&unnamed).await;
        }
    }

    /// A flush for many writes that come side by side: those that wait share the next commit. Data that it cannot save
    /// stays, and the next flush reports why.
    pub async fn flush_together(&self, file: &OpenFile) {
        let inode = &file.inode;
        let through = inode.state.lock().dirty.last_seq();
        let _turn = inode.flush_turn.lock().await;
        let is_due =
            |state: &State| state.dirty.has_any(through) && !matches!(state.dirty.uploads(through), Uploads::Failed(_));
        if is_due(&inode.state.lock()) {
            let _ = self.flush_inode(inode).await;
        }
    }

    pub(super) async fn wait_uploaded(&self, inode: &Inode, through: u64) -> Result<(), ClientError> {
        loop {
            let mut notified = std::pin::pin!(inode.progress.notified());
            // Registered first, so that no end of an upload is missed.
            notified.as_mut().enable();
            match inode.state.lock().dirty.uploads(through) {
                Uploads::Stored => return Ok(()),
                Uploads::Failed(error) => return Err(error),
                Uploads::Running => {}
            }
            notified.await;
        }
    }

    /// Commits the stored slices up to `through`.
    ///
    /// # Errors
    /// ENOBUFS: some of them must be uploaded first. Unavailable: the deadline is over, and the commits go on.
    async fn commit_through(&self, inode: &Arc<Inode>, through: u64) -> Committed {
        let data = self.me.upgrade().ok_or(FsErrno::Io)?;
        let commit = async {
            let turn = inode.commits.clone().lock_owned().await;
            data.begin_commits(inode.clone(), through, turn).ended().await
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

    async fn commit_in_turn(&self, inode: &Arc<Inode>, through: u64) -> Committed {
        let mut last = None;
        let mut merge = Merge::default();
        loop {
            let session = self.meta.session();
            if inode.state.lock().dirty.has_foreign(through, session) {
                Box::pin(self.renew_slices(inode)).await?;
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
            if let Some(refusal) = self.stage_refusal().filter(|_| self.names_stuck_block(&batch)) {
                return Err(refusal);
            }
            self.prepare_merge(inode, &batch, &mut merge).await?;
            // The next process of the mount finds the answer by the inode. It stays until the notes say what follows.
            let request = self.notes.request(COMMIT + inode.ino, false);
            match request.run(pinned::to(Some(session), self.commit(inode, &batch, &merge, kill_priv))).await {
                Ok(Some(attr)) => {
                    last = Some(attr);
                    merge = Merge::default();
                }
                Ok(None) => {}
                Err(ClientError::SessionLost) => await_next_session(&*self.meta, session, inode.ino).await?,
                Err(error) => return Err(error),
            }
        }
    }

    /// None: the commit has not happened, and must be sent again.
    async fn commit(&self, inode: &Arc<Inode>, batch: &Batch, merge: &Merge, kill_priv: bool) -> Committed {
        let cancellation = Cancellation::default();
        let op = self.commit_op(inode, batch, merge, kill_priv, &cancellation)?;
        let size_before = inode.state.lock().size;
        let _choice = TimeChoice(inode);
        crash_point(Point::CommitBegin);
        let is_conditional = op.is_late;
        let again = pb::CommitWriteOp { is_accepted: true, ..op.clone() };
        let mut answer = cancellation.scope(self.meta.commit(op)).await;
        // The refusal tells this mount to accept no more.
        if answer.as_ref().is_err_and(is_lack_of_room) {
            self.shortage.at_cluster.store(true, Relaxed);
            if self.shortage.has_ledger.load(Relaxed) && Feature::AcceptedWrites.is_at(self.meta.level()) {
                answer = Box::pin(cancellation.scope(self.meta.commit(again))).await;
            }
        }
        match answer {
            Ok(reply) => {
                crash_point(Point::CommitDone);
                self.committed(inode, batch, &reply, !merge.patches.is_empty());
                self.compact_after_commit(inode.ino, &batch.slices, size_before);
                reply.attr.map(Some).ok_or_else(|| ClientError::Protocol("a commit gave no attributes".into()))
            }
            // The next commit has the same slices, on a condition.
            Err(_) if cancellation.is_cancelled() => Ok(None),
            Err(ClientError::Refused(FsErrno::Stale)) if is_conditional => {
                inode.change(State::commit_ended);
                let is_late = inode.state.lock().late.is_some();
                let asked = match merge.version.filter(|_| !is_late) {
                    Some(version) => Box::pin(self.is_overtaken(inode, version)).await.map(drop),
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
                let jobs = inode.change(|state| state.dirty.refuse_inline(|session| self.slice_id(session)));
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
        self.crypt_inline(&mut slices);
        let mut op = pb::CommitWriteOp { ino: inode.ino, slices, kill_priv, ..Default::default() };
        let level = self.meta.level();
        inode.change(|state| {
            if state.loss.is_some() {
                return Err(FsErrno::Io.into());
            }
            state.in_commit.clone_from(&batch.seqs);
            state.commit_in_flight = Some(cancellation.clone());
            let is_last = batch.seqs.len() == state.dirty.count();
            let time = state.write_time.commit_begins(is_last, |moment| self.meta.time_at(moment));
            if !Feature::WriteTimes.is_at(level) {
                return Ok(op);
            }
            // At lower levels, other appends would supersede appended data.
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

    /// Whether there is written data that a flush can commit at once.
    pub fn has_one_commit(&self, ino: u64) -> bool {
        self.inode(ino).is_some_and(|inode| self.is_one_commit(&inode.state.lock()))
    }

    pub(super) fn is_one_commit(&self, state: &State) -> bool {
        !state.dirty.is_empty() && state.dirty.is_one_commit(self.inline_max())
    }

    /// Most bytes that a flush may commit inline now.
    fn inline_max(&self) -> u32 {
        let is_refused = self.inline_refused.lock().is_some_and(|at| at.elapsed() < INLINE_PAUSE);
        if is_refused { 0 } else { self.config.inline_max }
    }

    /// `is_patched`: the commit had further slices.
    fn committed(&self, inode: &Inode, batch: &Batch, reply: &pb::EntryReply, is_patched: bool) {
        // Under one lock, so that a read sees the slices as dirty or as committed, and never misses them.
        inode.change(|state| {
            if let Some(attr) = &reply.attr {
                let end = batch.slices.last().map(|slice| range_of(slice).end);
                let moved = batch.appended_at.is_some() && end != Some(attr.size);
                state.commit(attr, (reply.found_version, moved || is_patched), &batch.slices);
            }
            state.dirty.remove(&batch.seqs);
            state.rebase_pages(&batch.slices);
            state.commit_ended();
            state.slices_removed();
            if let Some(attr) = reply.attr.filter(|_| !state.dirty.is_empty()) {
                state.base = Late { version: attr.data_version, since: self.now() };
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
                tracing::warn!(ino = inode.ino, %error, "commit refused; the data is kept and tried again");
            }
            _ => drop(inode.give_up(&error, |state| state.is_dirty())),
        }
        error
    }

    /// Gives up data that the cluster will never take, and deletes its objects.
    async fn drop_refused(&self, inode: &Inode, error: ClientError) -> ClientError {
        let unnamed = inode.give_up(&error, |state| state.is_dirty());
        self.delete_unnamed(&unnamed).await;
        error
    }

    /// Deletes the objects of slices that will never be committed. What stays only takes space, and `gc` finds it.
    pub(super) async fn delete_unnamed(&self, names: &[BlockName]) {
        for name in names {
            if let Err(error) = self.blocks.store.delete(*name).await {
                tracing::warn!(key = %name, %error, "cannot delete a block that no file needs");
                return;
            }
        }
    }

    /// Commits a large file while it is written, so that its close is fast.
    pub(super) fn commit_in_background(&self, inode: &Arc<Inode>) {
        let through = {
            let mut state = inode.state.lock();
            let (count, chunk_filled) = state.dirty.ready_count();
            if state.flushes > 0 || state.committing || !(chunk_filled || count >= BACKGROUND_SLICES_MIN) {
                return;
            }
            state.committing = true;
            state.dirty.last_seq()
        };
        let Some(data) = self.me.upgrade() else { return };
        let inode = inode.clone();
        task::spawn(async move {
            // commit_through logs a failure, and the application gets it from the next flush.
            let _ = data.commit_through(&inode, through).await;
            inode.state.lock().committing = false;
        });
    }

    pub(super) fn flush_in_background(&self, inode: &Arc<Inode>) -> Option<JoinHandle<()>> {
        let (data, inode) = (self.me.upgrade()?, inode.clone());
        Some(task::spawn(async move {
            if let Err(error) = data.flush_inode(&inode).await {
                // Waits before the next attempt: the store or the cluster has a problem.
                if let Some(since) = &mut inode.state.lock().dirty_since {
                    *since = Instant::now();
                }
                tracing::warn!(ino = inode.ino, %error, "background flush failed; the next one tries again");
            }
        }))
    }
}
