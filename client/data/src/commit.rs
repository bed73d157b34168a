//! Commits uploaded slices in the order in which they were written. A flush brings all dirty data there. Data that can
//! never be committed is dropped, and its writers get an error.

use super::chunk_writer::{Batch, Uploads};
use super::inode::{Inode, State};
use super::layout::range_of;
use super::merge::Merge;
use super::shortage::{FULL_PAUSE, is_lack_of_room};
use super::{Data, OpenFile, Unsaved};
use holdfast_blocks::keys::BlockName;
use holdfast_common::error::ClientError;
use holdfast_daemon::task;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_notes::kinds::COMMIT;
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::features::Feature;
use holdfast_proto::limits::FILE_BYTES_MAX;
use holdfast_proto::{FsErrno, pb};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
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

impl<M: MetaApi> Data<M> {
    /// Commits the data of all files. Data that cannot be saved stays for the next flush.
    ///
    /// # Errors
    /// That of the first such file.
    #[doc(hidden)]
    pub async fn try_flush_all(&self) -> Result<(), ClientError> {
        let mut inodes = self.all_inodes();
        inodes.retain(|inode| inode.state.lock().is_dirty());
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
        let inline_max = self.inline_max();
        let jobs = inode.change(|state| state.dirty.seal(through, inline_max, |session| self.slice_id(session)));
        self.start_uploads(inode, jobs);
        let attr = loop {
            self.wait_uploaded(inode, through).await?;
            match self.commit_through(inode, through).await {
                // Its inline data is being uploaded now.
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
    #[doc(hidden)]
    pub async fn save(&self, file: &OpenFile, unsaved: Unsaved) -> Result<Option<pb::Attr>, ClientError> {
        let (inode, wrote) = (&file.inode, file.wrote.swap(false, Relaxed));
        let through = inode.state.lock().dirty.last_seq();
        let (began, mut flushed) = (tokio::time::Instant::now(), self.flush_inode(inode).await);
        while unsaved == Unsaved::Goes
            && flushed.as_ref().is_err_and(is_lack_of_room)
            && inode.check().is_ok()
            && began.elapsed() < self.tuning.memory_wait_max
        {
            tokio::time::sleep(FULL_PAUSE).await;
            flushed = self.flush_inode(inode).await;
        }
        inode.state.lock().streamed_bytes = 0;
        let Err(error) = &flushed else { return flushed };
        if unsaved == Unsaved::Stays || (unsaved == Unsaved::GoesIfOwn && (!wrote || is_lack_of_room(error))) {
            file.wrote.fetch_or(wrote, Relaxed);
            return flushed;
        }
        // A running commit ends first: none of this data may arrive after the caller has the error.
        let _turn = inode.commits.lock().await;
        let unnamed = inode.give_up(error, |state| state.dirty.has_any(through) || state.times.is_some());
        if matches!(error, ClientError::Refused(_)) {
            self.delete_unnamed(&unnamed).await;
        }
        flushed
    }

    /// A flush for many writes that come side by side: those that wait share the next commit. Data that it cannot save
    /// stays, and the next flush reports why.
    #[doc(hidden)]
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
    /// ENOBUFS: some of them must be uploaded first.
    async fn commit_through(&self, inode: &Arc<Inode>, through: u64) -> Result<Option<pb::Attr>, ClientError> {
        let _turn = inode.commits.lock().await;
        let mut last = None;
        let mut merge = Merge::default();
        loop {
            let session = self.meta.session();
            let (batch, kill_priv) = {
                let state = inode.state.lock();
                if state.dirty.has_foreign(through, session) {
                    drop(state);
                    inode.give_up(&ClientError::SessionLost, |state| state.is_dirty());
                    return Err(ClientError::SessionLost);
                }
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
            if self.names_stuck_block(&batch) {
                return Err(FsErrno::NoSpc.into());
            }
            let Some(batch) = self.resolve_doubt(inode, batch).await? else { continue };
            if batch.appended_at.is_none() && inode.state.lock().late.is_some() {
                match Box::pin(self.check_not_truncated(inode)).await {
                    Err(error @ ClientError::Refused(_)) => {
                        return Err(self.commit_failed(inode, &batch.seqs, error).await);
                    }
                    checked => checked?,
                }
            }
            self.prepare_merge(inode, &batch, &mut merge).await?;
            // The next process of the mount finds the answer by the inode. It stays until the notes say what follows.
            let request = self.notes.request(COMMIT + inode.ino, false);
            if let Some(attr) = request.run(self.commit(inode, &batch, &merge, kill_priv)).await? {
                last = Some(attr);
                merge = Merge::default();
            }
        }
    }

    /// None: the commit has not happened, and must be sent again.
    async fn commit(
        &self,
        inode: &Arc<Inode>,
        batch: &Batch,
        merge: &Merge,
        kill_priv: bool,
    ) -> Result<Option<pb::Attr>, ClientError> {
        // Taken first, so that it is withdrawn if the data becomes late after `commit_op`.
        let withdrawal = inode.state.lock().withdrawal.clone();
        let op = self.commit_op(inode, batch, merge, kill_priv);
        let size_before = inode.state.lock().size;
        let _choice = TimeChoice(inode);
        crash_point(Point::CommitBegin);
        let (creds, again) = (own_creds(), pb::CommitWriteOp { is_accepted: true, ..op.clone() });
        let mut answer = withdrawal.scope(self.meta.mutate(&creds, op)).await;
        // The refusal tells this mount to accept no more.
        if answer.as_ref().is_err_and(is_lack_of_room) {
            self.shortage.at_cluster.store(true, Relaxed);
            if self.shortage.has_ledger.load(Relaxed) && Feature::AcceptedWrites.is_at(self.meta.level()) {
                answer = Box::pin(withdrawal.scope(self.meta.mutate(&creds, again))).await;
            }
        }
        match answer {
            Ok(answer) => {
                crash_point(Point::CommitDone);
                self.committed(inode, batch, &answer.reply, !merge.patches.is_empty());
                self.compact_after_commit(inode.ino, &batch.slices, size_before);
                answer.reply.attr.map(Some).ok_or_else(|| ClientError::Protocol("a commit gave no attributes".into()))
            }
            // It has not happened. The next commit has the same slices, on a condition.
            Err(ClientError::Refused(_)) if withdrawal.is_withdrawn() => Ok(None),
            Err(ClientError::Refused(FsErrno::Stale))
                if let Some(version) = merge.version.filter(|_| inode.state.lock().late.is_none()) =>
            {
                inode.change(State::commit_ended);
                match Box::pin(self.is_overtaken(inode, version)).await {
                    Err(error @ ClientError::Refused(_)) => Err(self.commit_failed(inode, &batch.seqs, error).await),
                    asked => asked.map(|_| None),
                }
            }
            Err(error @ ClientError::Refused(FsErrno::NoBufs)) => {
                *self.inline_refused.lock() = Some(Instant::now());
                let jobs = inode.change(|state| state.dirty.refuse_inline(|session| self.slice_id(session)));
                self.start_uploads(inode, jobs);
                Err(error)
            }
            Err(error) => Err(self.commit_failed(inode, &batch.seqs, error).await),
        }
    }

    fn commit_op(&self, inode: &Inode, batch: &Batch, merge: &Merge, kill_priv: bool) -> pb::CommitWriteOp {
        let mut slices = [&batch.slices[..], &merge.patches].concat();
        self.crypt_inline(&mut slices);
        let mut op = pb::CommitWriteOp { ino: inode.ino, slices, kill_priv, ..Default::default() };
        let level = self.meta.level();
        inode.change(|state| {
            state.in_commit.clone_from(&batch.seqs);
            let is_last = batch.seqs.len() == state.dirty.count();
            let time = state.write_time.commit_begins(is_last, |moment| self.meta.time_at(moment));
            if !Feature::WriteTimes.is_at(level) {
                return;
            }
            // Appended data hides nothing.
            let late = state.late.map(|late| late.version).filter(|_| batch.appended_at.is_none());
            let superseded = late.filter(|version| *version < state.own_since);
            op.found_version = superseded.or(merge.version).unwrap_or(state.version);
            op.is_late = late.is_some() || merge.version.is_some();
            op.appended_at = batch.appended_at;
            op.written = time.map(|time| time.written);
            op.is_seen = time.map(|time| time.is_seen).filter(|_| Feature::CommitCtimes.is_at(level));
        });
        op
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
            state.late.take_if(|_| state.dirty.is_empty());
            state.kill_priv &= !state.dirty.is_empty();
            state.dirty_since = if state.dirty.is_empty() { None } else { Some(Instant::now()) };
        });
    }

    /// Finds out whether a commit without an answer has happened, because a slice must be committed only once. If the
    /// file has one of the slices, it got all of them, also if it has only the bytes of all: its pieces may have
    /// been packed since. If it has none, the commit did not happen, unless somebody else has changed the file since
    /// and hidden all of them.
    ///
    /// # Errors
    /// Nobody can tell: the data is dropped, and its writers get an error.
    async fn resolve_doubt(&self, inode: &Arc<Inode>, batch: Batch) -> Result<Option<Batch>, ClientError> {
        let Some(version_before) = batch.doubt else { return Ok(Some(batch)) };
        // It may still be on its way. Then the file looks as before, the data would be committed once more, and the
        // objects of the first commit would be deleted.
        let session = self.meta.session();
        self.meta.outcomes_known().await?;
        if self.meta.session() != session {
            return Ok(None);
        }
        let sent: BTreeSet<u64> = batch.slices.iter().map(|slice| slice.slice_id).collect();
        let (mut arrived, mut has_all_bytes, mut newest) = (false, true, None);
        if batch.appended_at.is_some() {
            // It may be anywhere. Others may have appended the same bytes, so those prove nothing.
            (arrived, newest) = self.find_slices(inode, &batch, &sent).await?;
            has_all_bytes = false;
        }
        for slice in batch.slices.iter().filter(|_| batch.appended_at.is_none()) {
            let reply = self.ask_for_slices(inode, &batch, range_of(slice)).await?;
            arrived = reply.slices.iter().any(|slice| sent.contains(&slice.slice_id));
            let is_as_before = reply.attr.as_ref().is_some_and(|attr| attr.data_version == version_before);
            if arrived || is_as_before {
                newest = reply.attr;
                break;
            }
            has_all_bytes = has_all_bytes && self.has_bytes(&reply, slice).await;
            newest = reply.attr;
        }
        let is_as_before = newest.as_ref().is_some_and(|attr| attr.data_version == version_before);
        if arrived || (has_all_bytes && !is_as_before) {
            self.committed(inode, &batch, &pb::EntryReply { attr: newest, ..Default::default() }, false);
            return Ok(None);
        }
        if is_as_before {
            return Ok(Some(batch));
        }
        let error = ClientError::Unavailable("a commit had no answer, and the file was changed by others since".into());
        inode.give_up(&error, |state| state.is_dirty());
        Err(error)
    }

    /// Whether the file has one of these slices anywhere. Ends early if the file is as before the commit.
    async fn find_slices(
        &self,
        inode: &Arc<Inode>,
        batch: &Batch,
        sent: &BTreeSet<u64>,
    ) -> Result<(bool, Option<pb::Attr>), ClientError> {
        let mut from = 0;
        loop {
            let reply = self.ask_for_slices(inode, batch, from..FILE_BYTES_MAX).await?;
            let attr = reply.attr.unwrap_or_default();
            let arrived = reply.slices.iter().any(|slice| sent.contains(&slice.slice_id));
            let is_end = reply.end <= from || reply.end >= attr.size;
            if arrived || is_end || Some(attr.data_version) == batch.doubt {
                return Ok((arrived, Some(attr)));
            }
            from = reply.end;
        }
    }

    /// If the file is gone, the batch is lost.
    async fn ask_for_slices(
        &self,
        inode: &Arc<Inode>,
        batch: &Batch,
        Range { start: from, end: to }: Range<u64>,
    ) -> Result<pb::ReadSlicesReply, ClientError> {
        let ask = pb::ReadSlicesQuery { ino: inode.ino, from, to, ..Default::default() };
        match self.meta.query(&own_creds(), ask).await {
            Ok(mut answer) => {
                self.crypt_inline(&mut answer.reply.slices);
                Ok(answer.reply)
            }
            Err(error @ ClientError::Refused(_)) => Err(self.commit_failed(inode, &batch.seqs, error).await),
            Err(error) => Err(error),
        }
    }

    /// Handles a failed commit. If the file or the session is gone, the data is lost. Else it is kept for another
    /// attempt.
    async fn commit_failed(&self, inode: &Arc<Inode>, seqs: &[u64], error: ClientError) -> ClientError {
        match &error {
            ClientError::Refused(FsErrno::Stale | FsErrno::NoEnt) | ClientError::SessionLost => {
                let unnamed = inode.give_up(&error, |state| state.is_dirty());
                if error != ClientError::SessionLost {
                    self.delete_unnamed(&unnamed).await;
                }
            }
            ClientError::Refused(_) => {
                tracing::warn!(ino = inode.ino, %error, "commit refused; the data is kept and tried again");
            }
            _ => {
                inode.change(|state| state.dirty.mark_doubtful(seqs, state.version));
                tracing::error!(ino = inode.ino, %error, "commit failed; the data is kept and tried again");
            }
        }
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
