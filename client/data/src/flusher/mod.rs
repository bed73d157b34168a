//! Flusher: decides when dirty data goes to the committer, and what becomes of data that cannot be saved.
//!
//! Invariant: after a flush that has succeeded, all that was written to its files before the call is committed.

mod ahead;
mod announce;
mod cut;
mod timer;
mod times;
mod unshared;

pub use cut::Cut;

use crate::chunk_writer::Uploads;
use crate::committer::Committer;
use crate::compactor::Compactor;
use crate::config::DataConfig;
use crate::fetcher::Fetcher;
use crate::file_state::{Discard, FileState, Limit};
use crate::files::Files;
use crate::inode::Inode;
use crate::open_file::OpenFile;
use crate::page_bases::DropEpoch;
use crate::session_id::SessionId;
use crate::shortage::{FULL_PAUSE, is_final, is_lack_of_room};
use crate::uploader::Uploader;
use ahead::FlushAhead;
use futures::future::join_all;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_meta::Meta;
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::{FsErrno, pb};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinHandle;

/// The files of a flush. Data that it cannot save stays, and the next flush tries again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// One inode, for operations that need the cluster to know all its data.
    File(Ino),
    /// The same for many writes that come side by side: those that wait share the next commit. It does not repeat an
    /// upload that has failed.
    Batched(Ino),
    /// Those whose uncommitted data makes them longer, and counts for this limit.
    Growing(Limit),
    All,
    /// All, before others may change them. What is not saved becomes late.
    AllOrLate,
    /// Those of dead writers, and of a process that is exiting. What is not saved becomes late.
    LeftBehind {
        exiting: Option<u32>,
    },
}

/// What becomes of data that a flush cannot save. Data that others may overwrite next must go: it may not arrive later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    /// The data stays, and the next flush tries again.
    Keep,
    /// As `Keep`. The flush also reports, once, that times which had waited for data were refused.
    KeepAndReport,
    /// The data is discarded if this handle has written some of it, and the rules of the cluster refuse it.
    DiscardIfOwn,
    /// The data is discarded. But a mount waits for a store that refuses it, and a library waits for room for some
    /// time.
    Discard,
}

/// Counts a flush while it runs.
struct FlushGuard<'a>(&'a Inode);

impl<'a> FlushGuard<'a> {
    fn new(inode: &'a Inode) -> Self {
        inode.state.lock().flush_began();
        FlushGuard(inode)
    }
}

impl Drop for FlushGuard<'_> {
    fn drop(&mut self) {
        self.0.state.lock().flush_ended();
    }
}

pub struct Flusher {
    meta: Meta,
    config: Arc<DataConfig>,
    files: Arc<Files>,
    committer: Arc<Committer>,
    fetcher: Arc<Fetcher>,
    uploader: Arc<Uploader>,
    compactor: Arc<Compactor>,
    has_timer: AtomicBool,
    ahead: FlushAhead,
}

impl Flusher {
    pub(crate) fn new(
        files: &Arc<Files>,
        config: &Arc<DataConfig>,
        committer: &Arc<Committer>,
        fetcher: &Arc<Fetcher>,
        uploader: &Arc<Uploader>,
        compactor: &Arc<Compactor>,
    ) -> Self {
        Flusher {
            meta: files.meta().clone(),
            config: config.clone(),
            files: files.clone(),
            committer: committer.clone(),
            fetcher: fetcher.clone(),
            uploader: uploader.clone(),
            compactor: compactor.clone(),
            has_timer: AtomicBool::new(false),
            ahead: FlushAhead::new(config.uploads_max),
        }
    }

    /// Uploads and commits all data that was written to these files.
    ///
    /// # Errors
    /// That of the first file whose data is not saved. Its writers also get an error at their own flush.
    pub async fn flush(&self, scope: Scope) -> Result<(), ClientError> {
        let (Scope::File(ino) | Scope::Batched(ino)) = scope else { return Box::pin(self.flush_many(scope)).await };
        let Some(inode) = self.files.get(ino) else { return Ok(()) };
        let mut _turn = None;
        if scope == Scope::Batched(ino) {
            let through = inode.state.lock().dirty().last_seq();
            _turn = Some(inode.flush_turn.lock().await);
            let state = inode.state.lock();
            let dirty = state.dirty();
            if !dirty.has_any(through) || matches!(dirty.uploads(through), Uploads::Failed(_)) {
                return Ok(());
            }
        }
        self.flush_inode(&inode).await.map(drop)
    }

    async fn flush_many(&self, scope: Scope) -> Result<(), ClientError> {
        let mut inodes = self.files.dirty();
        inodes.retain(|inode| scope.has(inode));
        let flush = async |inode| {
            let flushed = self.flush_inode(inode).await;
            if flushed.is_err() && matches!(scope, Scope::AllOrLate | Scope::LeftBehind { .. }) {
                inode.change(|state| state.abandoned(self.files.moment()));
            }
            flushed.map(drop)
        };
        join_all(inodes.iter().map(flush)).await.into_iter().collect()
    }

    /// The flush of a handle: uploads and commits all data written to its file. Returns the attributes of the last
    /// commit, if there was one.
    ///
    /// # Errors
    /// The data could not be saved, and `unsaved` says what has become of it. Or the file has lost data before.
    pub async fn flush_handle(
        self: &Arc<Self>,
        file: &OpenFile,
        on_failure: OnFailure,
    ) -> Result<Option<pb::Attr>, ClientError> {
        let (inode, wrote) = (&file.inode, file.wrote.swap(false, Relaxed));
        let through = inode.state.lock().dirty().last_seq();
        let began = tokio::time::Instant::now();
        let mut flushed = self.flush_with_idle_files(inode).await;
        let may_pass = |error: &ClientError| match self.config.waits {
            true => is_lack_of_room(error) || matches!(error, ClientError::Object(_)),
            false => is_lack_of_room(error) && began.elapsed() < self.config.tuning.memory_wait_max,
        };
        while on_failure == OnFailure::Discard && flushed.as_ref().is_err_and(may_pass) && inode.check().is_ok() {
            tokio::time::sleep(FULL_PAUSE).await;
            flushed = self.flush_inode(inode).await;
        }
        inode.state.lock().stream_ended();
        let is_failed_close = on_failure == OnFailure::DiscardIfOwn && wrote && flushed.is_err();
        *file.failed_close.lock() = is_failed_close.then(|| inode.state.lock().close_failed(self.files.moment()));
        let reason = flushed.as_ref().err().and_then(|error| match on_failure {
            OnFailure::Discard if !is_final(error) => Some(Discard::LockEnded(error.clone())),
            _ => (is_final(error) && (is_failed_close || on_failure == OnFailure::Discard))
                .then(|| Discard::of_refusal(error)),
        });
        if let Some(reason) = reason {
            let is_due = |state: &FileState| state.dirty().has_any(through) || state.waiting_times().is_some();
            self.committer.discard(inode, &reason, is_due).await;
        } else if flushed.is_err() {
            file.wrote.fetch_or(wrote, Relaxed);
        }
        let refused =
            if on_failure == OnFailure::KeepAndReport { inode.state.lock().take_times_refusal() } else { None };
        refused.map_or(flushed, Err)
    }

    /// Uploads and commits all data written before the call.
    ///
    /// # Errors
    /// The data could not be saved, and the next flush tries again. Or the file has lost data.
    async fn flush_written(&self, inode: &Arc<Inode>) -> Result<Option<pb::Attr>, ClientError> {
        {
            let state = inode.state.lock();
            if state.dirty().is_empty() {
                return state.check().map(|()| None);
            }
        }
        let _guard = FlushGuard::new(inode);
        let through = self.committer.seal_all(inode).await;
        let attr = loop {
            let uploaded = inode.wait_uploaded(through).await;
            // A proxy refuses the blocks of a lost session. They get other names first.
            if uploaded.is_err() && !inode.state.lock().dirty().has_foreign(through, SessionId::of(&self.meta)) {
                uploaded?;
            }
            match self.committer.commit_through(inode, through).await {
                Err(ClientError::Refused(FsErrno::NoBufs)) => {
                    self.committer.seal(inode, through, self.committer.inline_max())
                }
                committed => break committed?,
            }
        };
        crash_point(Point::FlushDone);
        inode.check().map(|()| attr)
    }

    pub(crate) fn flush_in_background(self: &Arc<Self>, inode: &Arc<Inode>) -> JoinHandle<()> {
        let (this, inode) = (self.clone(), inode.clone());
        task::spawn(async move {
            if let Err(error) = this.flush_inode(&inode).await {
                inode.state.lock().background_flush_failed(Instant::now());
                tracing::warn!(ino = inode.ino.get(), %error, "background flush failed; the next one tries again");
            }
        })
    }

    /// Others may have changed any file meanwhile. The sooner unsaved data is committed, the sooner they see it.
    pub fn session_lost(self: &Arc<Self>) {
        self.files.all().iter().for_each(|inode| inode.state.lock().forget_lists_outside(&(0..0)));
        self.files.dirty().iter().for_each(|inode| _ = self.flush_in_background(inode));
    }

    /// The kernel has dropped all pages that a file had at the beginning of this epoch.
    pub fn pages_dropped(self: &Arc<Self>, ino: Ino, epoch: DropEpoch) {
        let Some(inode) = self.files.get(ino) else { return };
        inode.change(|state| state.pages_dropped(epoch));
        // No old object of these pages is deleted before their merge.
        if inode.state.lock().has_stale_write_backs(0..u64::MAX) {
            self.flush_in_background(&inode);
        }
    }

    /// Commits what makes attributes unsure. Until the guard is dropped, no other commit of the file begins. So
    /// attributes that are asked for meanwhile are sure. None: the file is not open.
    pub async fn quiet(&self, ino: Ino) -> Option<OwnedMutexGuard<()>> {
        let inode = self.files.get(ino)?;
        let has_times = inode.state.lock().waiting_times().is_some();
        match has_times {
            // The writer gets the error from its own flush.
            true => drop(self.flush_inode(&inode).await),
            false => _ = self.find_place(&inode).await,
        }
        Some(inode.commits.clone().lock_owned().await)
    }

    /// If the dirty data `is_displaced`, commits it. That moves appended data to its place, and lets late data give
    /// way. After a failure the data stays as it is, and the result is false.
    pub(crate) async fn find_place(&self, inode: &Arc<Inode>) -> bool {
        let is_displaced = inode.state.lock().is_displaced();
        if is_displaced && let Err(error) = self.flush_written(inode).await {
            tracing::warn!(ino = inode.ino.get(), %error, "written data has no final place yet");
            return false;
        }
        true
    }

    /// Waits until the cluster has the commits of a file's staged blocks. From then on, they survive a crash.
    pub async fn secure_staged(&self, file: &OpenFile) -> Result<(), ClientError> {
        let has_staged = file.inode.state.lock().has_staged();
        if has_staged { self.meta.barrier().await } else { Ok(()) }
    }

    /// As `DataConfig::waits`.
    pub fn waits(&self) -> bool {
        self.config.waits
    }
}

impl Scope {
    fn has(self, inode: &Inode) -> bool {
        match self {
            Scope::File(ino) | Scope::Batched(ino) => inode.ino == ino,
            Scope::Growing(limit) => inode.state.lock().growth_under(limit) > 0,
            Scope::All | Scope::AllOrLate => true,
            Scope::LeftBehind { exiting } => {
                let state = inode.state.lock();
                let writers = state.writers();
                writers.has_dead() || exiting.is_some_and(|process| writers.may_include(process))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Tuning;
    use crate::model_test::{fixture, small};
    use crate::testing::FileCalls;

    #[tokio::test]
    async fn a_scope_saves_its_files_and_no_others() {
        let f = fixture(small(), Tuning::default()).await;
        for (ino, quota) in [(3, 10), (4, 11), (5, 12)] {
            let file = f.data.open(&pb::Attr { quota, ..f.meta.create(Ino::new(ino)) });
            f.data.write(&file, 0, "x".into()).await.expect("write");
        }
        for (scope, left) in [
            (Scope::LeftBehind { exiting: None }, &[3, 4, 5][..]),
            (Scope::Growing(Limit::Quota(Ino::new(11))), &[3, 5]),
            (Scope::File(Ino::new(3)), &[5]),
            (Scope::All, &[]),
        ] {
            assert_eq!(f.data.flusher.flush(scope).await, Ok(()));
            let unsaved: Vec<_> = f.data.files.unsaved_files().into_iter().map(|(ino, _)| ino.get()).collect();
            assert_eq!(unsaved, left, "{scope:?}");
        }
    }

    #[tokio::test]
    async fn after_a_failed_upload_the_scope_decides_about_a_retry_and_whether_the_data_is_late() {
        let f = fixture(small(), Tuning::default()).await;
        let file = f.data.open(&f.meta.create(Ino::new(3)));
        f.fault.set_puts_fail(true);
        f.data.write(&file, 0, "x".into()).await.expect("write");
        for (scope, puts, is_late) in
            [(Scope::All, 1, false), (Scope::Batched(Ino::new(3)), 1, false), (Scope::AllOrLate, 2, true)]
        {
            let _ = f.data.flusher.flush(scope).await;
            assert_eq!(
                (f.fault.counts().puts, file.inode.state.lock().dirty().first_late().is_some()),
                (puts, is_late),
                "{scope:?}"
            );
        }
    }
}
