//! The fence. A lock often guards other files than its own. So when the session has expired, the mount reclaims its
//! locks, and a program that has lost one changes nothing until it releases the lock.
//!
//! Invariant: each change goes through `pass_fence`, and takes effect only under the session that it was allowed in.
//!
//! If that session has not done the change, the fence is checked again before the next session does it. Waits for locks
//! join the queue of the next session. While a lock is lost, the mount looks for its holders in two places:
//!
//! - **Each change** looks for the locked file in `/proc/PID/fd` of its process and of the ancestors (`holders.rs`).
//! - **A scan of all processes** runs periodically (`scan.rs`). It finds whether any holder is visible, and the files
//!   that fenced processes can change through mappings. An open by a fenced process adds its file at once.
//!
//! `/proc` does not say which open a descriptor comes from. So the mount counts a process's open file descriptions with
//! kcmp(2). If there are more than it and its ancestors have opened, it counts as a holder.
//!
//! The fence decides on a write-back by its file, because the handle does not identify the writer: the kernel takes
//! that of any process that maps the file. Before a fence ends, the mount has the kernel write those files back, so
//! that no refused page comes later (`lift.rs`).
//!
//! An exiting holder shows no descriptors, while its lock lasts until its data is saved. That must not fence the whole
//! mount. So if no process shows a descriptor, the last known holders count for as long as they exist, and a moment
//! longer. At first, those are the processes that have opened and locked the file.

mod holders;
mod lift;
mod reclaim;
mod scan;

use super::directories::DirectoryLocks;
use super::table::LockTable;
use crate::base::Base;
use crate::inodes::Inodes;
use crate::locks::directories::Intent;
use crate::open_files::OpenFiles;
use crate::pages::PageCache;
use crate::process::open_files::Inspector;
use crate::process::tree;
use crate::{Caller, Fh, LockOwner, Outages, RequestContext, VfsOptions};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_common::metrics;
use holdfast_common::suspend::{Suspends, since_boot};
use holdfast_data::{Data, SessionId};
use holdfast_meta::{Answer, Meta};
use holdfast_notes::Found;
use holdfast_notes::kinds::{HeldLocks, Holder};
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::{FsErrno, Op, pb};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, OnceCell};

/// After this much idle time, check the session before sending a mutation. Otherwise a write would be accepted although
/// its lock is lost.
const SESSION_PROBE_AFTER: Duration = Duration::from_secs(2);
const SESSION_PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Changes wait this long for the first scan after a loss. Then no holder counts as visible. An outage does not count,
/// because the scan waits for each process whose execve(2) is saving a file.
const FIRST_SCAN_TIMEOUT: Duration = Duration::from_secs(60);

/// The lost locks of one client.
pub struct Fence {
    meta: Meta,
    data: Arc<Data>,
    options: VfsOptions,
    outages: Outages,
    inodes: Arc<Inodes>,
    pages: Arc<PageCache>,
    files: Arc<OpenFiles>,
    table: Arc<LockTable>,
    directory_locks: Arc<DirectoryLocks>,
    /// A client that has never asked for a lock skips all checks.
    has_locked: AtomicBool,
    /// Each lock is held under this session, or known to be lost.
    reclaimed_under: AtomicU64,
    /// Held by the one task that reclaims locks.
    reclaiming: tokio::sync::Mutex<()>,
    /// By inode and lock owner. Released ones stay until the next call of `lost_locks`.
    lost: Mutex<BTreeMap<(Ino, LockOwner), Arc<LostLock>>>,
    /// Unset if /proc cannot show who has files open, as for a library.
    inspector: OnceLock<Arc<Inspector>>,
    /// Wakes `watch`.
    needs_scan: Notify,
    last_change: Mutex<Instant>,
    suspends: Suspends,
}

/// The locks of one owner in one file, which could not be reclaimed.
#[derive(Debug)]
struct LostLock {
    ino: Ino,
    owner: LockOwner,
    /// The processes that have opened and locked the file. They may have ended since.
    recorded: Holder,
    /// Of the file, below the mount.
    path: OnceCell<String>,
    /// The result of the last scan of /proc. None before the first one.
    holders: tokio::sync::watch::Sender<Option<Holders>>,
    /// Open files that a fenced process may have changed through a mapping.
    mapped_files: Mutex<BTreeSet<Ino>>,
    /// Counts the calls of `discard_fenced_pages`. Each has a receiver while it runs.
    discards: tokio::sync::watch::Sender<u64>,
}

/// The processes that hold a lost lock. If there are none, all programs are fenced.
#[derive(Clone, Debug, Default)]
struct Holders {
    /// The name of each program, by process id.
    processes: BTreeMap<u32, String>,
    /// No process shows a descriptor, so these are the last known holders. They may be exiting, or have only a mapping.
    are_presumed: bool,
    /// Since when none of them exists any more. The kernel releases their files a moment after that.
    ended: Option<Instant>,
}

/// The origin of a change.
#[derive(Clone, Copy, Debug)]
enum Origin {
    /// `file`: the file whose data or attributes it changes, if any.
    Thread { id: u32, file: Option<Ino> },
    /// The kernel writes pages of this inode back. It does not say who has changed them.
    Mapping(Ino),
}

impl Origin {
    fn file(self) -> Option<Ino> {
        match self {
            Origin::Thread { file, .. } => file,
            Origin::Mapping(ino) => Some(ino),
        }
    }
}

impl Fence {
    pub(crate) fn new(base: &Base, table: Arc<LockTable>, directory_locks: Arc<DirectoryLocks>) -> Arc<Self> {
        let fence = Arc::new(Fence {
            meta: base.meta.clone(),
            data: base.data.clone(),
            options: base.options.clone(),
            outages: base.outages.clone(),
            inodes: base.inodes.clone(),
            pages: base.pages.clone(),
            files: base.files.clone(),
            table,
            directory_locks,
            has_locked: false.into(),
            reclaimed_under: base.meta.session().into(),
            reclaiming: Default::default(),
            lost: Mutex::default(),
            inspector: OnceLock::new(),
            needs_scan: Notify::new(),
            last_change: Mutex::new(Instant::now()),
            suspends: Suspends::default(),
        });
        fence.reclaim_before_commits();
        fence
    }

    /// From now on the fence finds the holders of lost locks in /proc.
    pub(crate) fn set_inspector(&self, inspector: Arc<Inspector>) {
        self.inspector.get_or_init(|| inspector);
        self.needs_scan.notify_one();
    }

    /// Takes over the lost locks of an earlier process of the mount. Call it after `Locks::resume`.
    pub(crate) fn resume(&self, found: &Found) {
        for ((ino, owner), noted) in found.all::<HeldLocks>() {
            let ino = Ino::new(ino);
            self.has_locked.store(true, SeqCst);
            if let Some(holder) = noted.holder.filter(|holder| holder.has_lost) {
                self.add(ino, LockOwner::new(owner), holder);
            }
        }
        // The last process may have ended in the middle of `reclaim_all`.
        self.reclaimed_under.store(u64::MAX, SeqCst);
    }

    fn add(&self, ino: Ino, owner: LockOwner, recorded: Holder) -> Arc<LostLock> {
        let lost = Arc::new(LostLock {
            ino,
            owner,
            recorded,
            path: OnceCell::new(),
            holders: Default::default(),
            mapped_files: Mutex::default(),
            discards: Default::default(),
        });
        self.lost.lock().insert((ino, owner), lost.clone());
        self.needs_scan.notify_one();
        lost
    }

    fn reclaimed_under(&self) -> SessionId {
        SessionId::new(self.reclaimed_under.load(SeqCst))
    }

    fn may_have_lost_locks(&self) -> bool {
        self.has_locked.load(SeqCst) && !self.lost.lock().is_empty() && !planted(Bug::UnfencedProgram)
    }

    /// Waits for the first scan. None: no holder is visible.
    async fn visible_holders(&self, lost: &LostLock) -> Option<Holders> {
        self.inspector.get()?;
        let mut scans = lost.holders.subscribe();
        let holders = self.outages.timeout(FIRST_SCAN_TIMEOUT, scans.wait_for(Option::is_some)).await?.ok()?.clone();
        holders.filter(|holders| !holders.processes.is_empty())
    }

    /// A mutation that a program has asked for.
    pub(crate) async fn change<O: Op>(
        &self,
        cx: RequestContext<'_>,
        caller: &Caller,
        creds: &pb::Creds,
        op: O,
    ) -> Result<Answer<O::Reply>, ClientError> {
        self.change_as(cx, Origin::Thread { id: caller.pid, file: None }, creds, op).await
    }

    /// The same for a mutation of a file's data or attributes.
    pub(crate) async fn change_file<O: Op>(
        &self,
        cx: RequestContext<'_>,
        caller: &Caller,
        creds: &pb::Creds,
        ino: Ino,
        op: O,
    ) -> Result<Answer<O::Reply>, ClientError> {
        self.change_as(cx, Origin::Thread { id: caller.pid, file: Some(ino) }, creds, op).await
    }

    /// A change that a lost session has not done passes the fence again, and is sent under the next one.
    async fn change_as<O: Op>(
        &self,
        cx: RequestContext<'_>,
        origin: Origin,
        creds: &pb::Creds,
        op: O,
    ) -> Result<Answer<O::Reply>, ClientError> {
        let losses = self.meta.losses();
        loop {
            let session = SessionId::of(&self.meta);
            let change = async {
                let allowed_in = self.pass_fence(cx, origin).await?;
                self.meta.mutate_in(cx.mutation(allowed_in), creds, op.clone()).await
            };
            match change.await {
                // It may depend on steps of `--writeback` that were lost with the session.
                Err(ClientError::SessionLost) if self.meta.losses() == losses => {}
                answer => return answer,
            }
            Box::pin(session.await_next(&self.meta, self.options.root)).await?;
        }
    }

    /// Returns the session to which the change must be pinned.
    ///
    /// # Errors
    /// EIO: the thread is fenced. EBUSY: another mount has the lock of a directory that its program has locked.
    pub(crate) async fn may_change(
        &self,
        cx: RequestContext<'_>,
        thread: u32,
    ) -> Result<Option<SessionId>, ClientError> {
        self.pass_fence(cx, Origin::Thread { id: thread, file: None }).await
    }

    /// The same for a change of a file's data or attributes.
    pub(crate) async fn may_change_file(
        &self,
        cx: RequestContext<'_>,
        thread: u32,
        ino: Ino,
    ) -> Result<Option<SessionId>, ClientError> {
        self.pass_fence(cx, Origin::Thread { id: thread, file: Some(ino) }).await
    }

    /// The same for pages that were changed through a mapping.
    pub(crate) async fn may_write_back(
        &self,
        cx: RequestContext<'_>,
        ino: Ino,
    ) -> Result<Option<SessionId>, ClientError> {
        self.pass_fence(cx, Origin::Mapping(ino)).await
    }

    async fn pass_fence(&self, cx: RequestContext<'_>, origin: Origin) -> Result<Option<SessionId>, ClientError> {
        if let Origin::Thread { id, .. } = origin {
            self.directory_locks.wait_for_directory_locks(cx, id, Intent::Change).await?;
        }
        self.probe_session_if_idle().await;
        if !self.has_locked.load(SeqCst) {
            return Ok(None);
        }
        let session = self.session_after_reclaim().await?;
        if self.may_have_lost_locks() && Box::pin(self.is_fenced(origin)).await {
            return Err(FsErrno::Io.into());
        }
        Ok(Some(session))
    }

    /// Finds out whether the session has expired during a pause.
    pub(crate) async fn probe_session_if_idle(&self) {
        let last_change = *self.last_change.lock();
        let may_have_lost_locks = self.has_locked.load(SeqCst) && last_change.elapsed() > SESSION_PROBE_AFTER;
        if self.suspends.any_since(last_change) || may_have_lost_locks {
            let _ = Box::pin(tokio::time::timeout(SESSION_PROBE_TIMEOUT, self.probe_session(self.options.root))).await;
        }
        *self.last_change.lock() = Instant::now();
    }

    /// Call it before a request for a lock. `locker`: its process.
    pub(crate) async fn holder(&self, fh: Fh, locker: u32) -> Result<Holder, ClientError> {
        self.has_locked.store(true, SeqCst);
        let session = self.session_after_reclaim().await?;
        let opener = self.files.opener(fh, locker, tree::process_of);
        let since_ms = since_boot().as_millis() as u64;
        Ok(Holder { session: session.get(), opener, locker, since_ms, has_lost: false })
    }

    /// A thread has opened a file for reading and writing. It could map and change the file before the next scan.
    pub(crate) async fn fence_mappings(&self, thread: u32, ino: Ino) {
        if !self.may_have_lost_locks() {
            return;
        }
        for lost in self.lost_locks() {
            if Box::pin(self.descends_from_holder(&lost, thread)).await == Some(true) {
                lost.mapped_files.lock().insert(ino);
            }
        }
    }

    /// Call it after a request for a lock has failed. An unanswered downgrade loses the lock.
    pub(crate) fn fence_if_lost(&self, ino: Ino, owner: LockOwner) {
        let Some(holder) = self.table.lost_holder(ino, owner) else { return };
        if !self.lost_locks().iter().any(|lost| (lost.ino, lost.owner) == (ino, owner)) {
            metrics::failed(metrics::LOCK_LOSSES);
            tracing::error!(
                pid = holder.locker,
                ino = ino.get(),
                "file lock lost: the cluster did not answer its downgrade"
            );
            self.add(ino, owner, holder);
        }
    }

    /// # Errors
    /// EIO: a lock that was taken with this handle is lost.
    pub(crate) fn check_locks_of(&self, ino: Ino, fh: Fh) -> Result<(), FsErrno> {
        if !self.may_have_lost_locks() {
            return Ok(());
        }
        let is_of_handle =
            |lost: &Arc<LostLock>| lost.ino == ino && self.table.handles_of(ino, lost.owner).contains(&fh);
        let Some(lost) = self.lost_locks().into_iter().find(is_of_handle) else { return Ok(()) };
        self.table.tell_loss(ino, lost.owner);
        Err(FsErrno::Io)
    }

    /// The lost locks that their owners have not released yet.
    fn lost_locks(&self) -> Vec<Arc<LostLock>> {
        let mut all = self.lost.lock();
        all.retain(|(ino, owner), lost| {
            let is_lost = self.table.is_lost(*ino, *owner);
            if !is_lost {
                // No scan will come, and a change may be waiting for the first one.
                lost.holders.send_modify(|holders| _ = holders.get_or_insert_default());
            }
            is_lost
        });
        all.values().cloned().collect()
    }

    async fn is_fenced(&self, origin: Origin) -> bool {
        for lost in self.lost_locks() {
            let discards_count = *lost.discards.borrow();
            let is_discarded = || {
                let is_running = lost.discards.receiver_count() > 0;
                matches!(origin, Origin::Mapping(_)) && (is_running || *lost.discards.borrow() != discards_count)
            };
            let was_discarded = is_discarded();
            if !self.is_fenced_by(&lost, origin).await {
                continue;
            }
            if !was_discarded {
                // close(2) does not wait for the release that ends its lock.
                self.table.wait_for_last_closes(lost.ino).await;
            }
            if was_discarded || is_discarded() || self.table.is_lost(lost.ino, lost.owner) {
                if matches!(origin, Origin::Thread { .. }) {
                    self.table.tell_loss(lost.ino, lost.owner);
                }
                return true;
            }
        }
        false
    }

    async fn is_fenced_by(&self, lost: &LostLock, origin: Origin) -> bool {
        if self.options.fences_only_file && origin.file() != Some(lost.ino) {
            return false;
        }
        match origin {
            Origin::Thread { id, .. } => self.descends_from_holder(lost, id).await.unwrap_or(true),
            Origin::Mapping(ino) => {
                self.visible_holders(lost).await.is_none() || lost.mapped_files.lock().contains(&ino)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_meta::{FakeMeta, base, say};

    #[tokio::test]
    async fn changes_are_pinned_to_a_session_only_after_the_first_request_for_a_lock() {
        let meta = FakeMeta::new(|_| say(&pb::Empty {}));
        let base = base(&meta, VfsOptions::default());
        let table = Arc::new(LockTable::new(base.inodes.clone(), base.notes.clone()));
        let fence = Fence::new(&base, table, Arc::new(DirectoryLocks::new(&base)));
        assert_eq!(fence.may_change(RequestContext::NONE, 0).await, Ok(None));
        assert_eq!(fence.holder(Fh(1), 0).await.map(|holder| holder.session), Ok(1));
        assert_eq!(fence.may_change(RequestContext::NONE, 0).await, Ok(Some(SessionId::new(1))));
        meta.session.store(2, SeqCst);
        assert_eq!(fence.may_change(RequestContext::NONE, 0).await, Ok(Some(SessionId::new(2))));
        assert_eq!(meta.call_count(), 0, "there was no lock to reclaim");
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_for_the_first_scan_does_not_count_an_outage() {
        let meta = FakeMeta::new(|_| say(&pb::Empty {}));
        let base = base(&meta, VfsOptions::default());
        let table = Arc::new(LockTable::new(base.inodes.clone(), base.notes.clone()));
        let fence = Fence::new(&base, table, Arc::new(DirectoryLocks::new(&base)));
        fence.set_inspector(Inspector::new(crate::Device { major: 0, minor: 1 }).expect("/proc is this process's"));
        let lost = fence.add(Ino::new(7), LockOwner::new(1), Holder::default());
        let mut holders = std::pin::pin!(fence.visible_holders(&lost));

        *meta.longest_wait.lock() = Duration::from_secs(1);
        assert!(tokio::time::timeout(3 * FIRST_SCAN_TIMEOUT, &mut holders).await.is_err(), "everybody is fenced");

        *meta.longest_wait.lock() = Duration::ZERO;
        assert!(holders.await.is_none());
    }
}
