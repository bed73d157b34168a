//! A lock often guards other files than its own. So when the session has ended, the mount takes its locks again, and
//! whoever has lost one changes nothing until it gives the lock up (docs/internals/locks.md).
//!
//! Invariant: each change passes `may_change`, and takes effect only under the session that it was allowed in.

use crate::locks::delegation::Way;
use crate::process::Status;
use crate::{Caller, Fh, Vfs, attr_of, family};
use holdfast_common::error::ClientError;
use holdfast_common::suspend::{Suspends, since_boot};
use holdfast_meta::{Answer, MetaApi, own_creds, pinned};
use holdfast_notes::Found;
use holdfast_notes::kinds::{HeldLocks, Holder};
use holdfast_proto::faults::{LaterBug, planted_later};
use holdfast_proto::version::LaterFeature;
use holdfast_proto::{FsErrno, Op, pb};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

/// After such a pause, a change first asks whether the session lives. It would fail if it found that out by itself.
const UNASKED_MAX: Duration = Duration::from_secs(2);
/// For that question, and for /proc.
const PATIENCE: Duration = Duration::from_secs(3);
/// Of each directory, so much is searched for the name of a lock file.
const LISTED_BYTES: u32 = 128 << 10;
const NAMES_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct Fence {
    has_locked: AtomicBool,
    /// Each lock is held under this session, or known to be lost.
    settled: AtomicU64,
    settling: tokio::sync::Mutex<()>,
    /// Files that may have lost locks.
    lost: Mutex<BTreeSet<u64>>,
    last_change: Mutex<Instant>,
    suspends: Suspends,
}

impl Fence {
    pub fn new(session: u64) -> Fence {
        Fence {
            has_locked: false.into(),
            settled: session.into(),
            settling: Default::default(),
            lost: Mutex::default(),
            last_change: Mutex::new(Instant::now()),
            suspends: Suspends::default(),
        }
    }

    pub fn resume(&self, found: &Found) {
        for ((ino, _), noted) in found.all::<HeldLocks>() {
            self.has_locked.store(true, SeqCst);
            self.lost.lock().extend(noted.holder.filter(|holder| holder.has_lost).map(|_| ino));
        }
        // The last process may have ended in the middle of `settle`.
        self.settled.store(u64::MAX, SeqCst);
    }

    fn settled(&self) -> u64 {
        self.settled.load(SeqCst)
    }
}

impl<M: MetaApi> Vfs<M> {
    /// A mutation that a program has asked for.
    pub(crate) async fn change<O: Op>(
        &self,
        caller: &Caller,
        creds: &pb::Creds,
        op: O,
    ) -> Result<Answer<O::Reply>, ClientError> {
        pinned::to(self.may_change(caller.pid).await?, self.meta.mutate(creds, op)).await
    }

    /// Returns the session to which the change must be pinned.
    ///
    /// # Errors
    /// EIO: the thread may be of a program that has lost a lock.
    pub(crate) async fn may_change(&self, thread: u32) -> Result<Option<u64>, ClientError> {
        self.wake().await;
        if !self.fence.has_locked.load(SeqCst) {
            return Ok(None);
        }
        let session = self.settled_session().await?;
        let may_be_fenced = !self.fence.lost.lock().is_empty() && !planted_later(LaterBug::UnfencedProgram);
        if may_be_fenced && Box::pin(self.is_fenced(thread)).await {
            Err(FsErrno::Io.into())
        } else {
            Ok(Some(session))
        }
    }

    /// Finds out whether the session has ended during a pause.
    pub(crate) async fn wake(&self) {
        let (has_locked, last) = (self.fence.has_locked.load(SeqCst), *self.fence.last_change.lock());
        if self.fence.suspends.any_since(last) || (has_locked && last.elapsed() > UNASKED_MAX) {
            let _ = Box::pin(tokio::time::timeout(PATIENCE, self.prove_session(self.root()))).await;
        }
        *self.fence.last_change.lock() = Instant::now();
    }

    /// Call it before a request for a lock. `locker`: its process.
    pub(crate) async fn holder(&self, fh: Fh, locker: u32) -> Result<Holder, ClientError> {
        self.fence.has_locked.store(true, SeqCst);
        let (session, opener) = (self.settled_session().await?, self.handles.opener(fh, locker, family::process_of));
        Ok(Holder { session, opener, locker, since_ms: since_boot().as_millis() as u64, has_lost: false })
    }

    /// The live session, after all locks of earlier ones were taken again or found to be lost.
    pub(crate) async fn settled_session(&self) -> Result<u64, ClientError> {
        let session = self.meta.session();
        if session == self.fence.settled() { Ok(session) } else { Box::pin(self.settle()).await }
    }

    /// A query waits for the next session.
    pub(crate) async fn prove_session(&self, ino: u64) -> Result<(), ClientError> {
        match self.meta.query(&own_creds(), pb::GetattrQuery { ino }).await {
            Ok(_) | Err(ClientError::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn settle(&self) -> Result<u64, ClientError> {
        if self.meta.session() == 0 {
            self.prove_session(self.root()).await?;
        }
        let _turn = self.fence.settling.lock().await;
        let session = Some(self.meta.session()).filter(|session| *session != 0).ok_or(ClientError::SessionLost)?;
        if session != self.fence.settled() {
            for lapsed in self.locks.lapse(session) {
                // These are no part of the request that has come here first.
                let aside = holdfast_notes::Notes::default().request(0, false);
                aside.run(pinned::to(Some(session), self.retake(lapsed, session))).await?;
            }
            self.fence.settled.store(session, SeqCst);
        }
        Ok(session)
    }

    async fn retake(&self, (ino, earlier): (u64, u64), session: u64) -> Result<(), ClientError> {
        // No unlock may pass the request.
        let asking = loop {
            self.locks.end_delegation(ino, &mut self.inodes.locks(ino), session);
            match self.locks.way_of_close(ino).await? {
                Way::Cluster(asking) if asking.is_alone => break Some(asking),
                Way::Cluster(_) => {}
                Way::Here(()) => break None,
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        };
        let op = self.locks.retake_op(ino, earlier);
        let is_retaken = asking.is_some()
            && LaterFeature::LapsedLocks.is_at(self.meta.level())
            && self.meta.mutate(&own_creds(), op).await.is_ok();
        let holders = self.locks.end_lapse((ino, earlier), is_retaken.then_some(session));
        drop(asking);
        if is_retaken {
            tracing::info!(ino, "nobody has taken the locks of this file meanwhile, so their holders go on");
            holders.iter().flat_map(|(_, fhs)| fhs).for_each(|fh| self.renew_handle(*fh, (earlier, session)));
            return Ok(());
        }
        self.fence.lost.lock().insert(ino);
        let file = self.path_of(ino).await;
        for (Holder { opener, locker, .. }, _) in holders {
            let found = [locker, opener].into_iter().find_map(|pid| Some((pid, Status::read(pid).ok()?)));
            let (pid, program) = found.as_ref().map_or((locker, None), |(pid, status)| (*pid, status.field("Name")));
            tracing::error!(
                pid,
                program,
                ino,
                file,
                "a lock is lost: its program changes nothing until it gives it up"
            );
        }
        Ok(())
    }

    fn renew_handle(&self, fh: Fh, (earlier, session): (u64, u64)) {
        let Ok(handle) = self.file(fh) else { return };
        for under in [&handle.lock_session, &handle.attached_session] {
            let _ = under.compare_exchange(earlier, session, SeqCst, SeqCst);
        }
        self.note_handle(fh, &handle);
    }

    async fn is_fenced(&self, thread: u32) -> bool {
        self.fence.lost.lock().retain(|ino| !self.locks.losers(*ino).is_empty());
        let files = self.fence.lost.lock().clone();
        for ino in files {
            if self.may_be_loser(thread, ino).await {
                // close(2) does not wait for the release that ends its lock.
                self.locks.closes_have_ended(ino).await;
                if self.may_be_loser(thread, ino).await {
                    return true;
                }
            }
        }
        false
    }

    async fn may_be_loser(&self, thread: u32, ino: u64) -> bool {
        let losers = self.locks.losers(ino);
        let asked = tokio::task::spawn_blocking(move || losers.iter().any(|loser| family::may_include(loser, thread)));
        !matches!(tokio::time::timeout(PATIENCE, asked).await, Ok(Ok(false)))
    }

    /// The path of a file below the mount, or as much of its end as is easily found.
    async fn path_of(&self, mut ino: u64) -> String {
        let mut names = Vec::new();
        while ino != self.root()
            && names.len() < NAMES_MAX
            && let Some((parent, name)) = self.name_of(ino).await
        {
            names.insert(0, name);
            ino = parent;
        }
        names.join("/")
    }

    async fn name_of(&self, ino: u64) -> Option<(u64, String)> {
        let parent = attr_of(self.meta.query(&own_creds(), pb::GetattrQuery { ino }).await.ok()?.reply).ok()?.parent;
        let list = pb::ReaddirQuery { ino: parent, after: 0, bytes_max: LISTED_BYTES, with_attrs: false };
        let entries = self.meta.query(&own_creds(), list).await.ok()?.reply.entries;
        Some((parent, String::from_utf8_lossy(&entries.iter().find(|entry| entry.ino == ino)?.name).into_owned()))
    }
}
