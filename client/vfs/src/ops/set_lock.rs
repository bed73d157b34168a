//! flock(2), F_SETLK and F_SETLKW. The first lock of a file costs one commit. If no other client asks for any, the
//! cluster leaves the file's locks to this mount (delegation.rs), and further ones cost nothing. Else the caller gets
//! EAGAIN, or waits in the cluster's queue until the server grants the lock.
//!
//! As on NFS, locks order data. Written data is committed before a lock is released or weakened. The next holder sees
//! it, also through descriptors that were open before.

use crate::inodes::file_locks::{Claim, Trigger};
use crate::interrupt::interrupted;
use crate::locks::delegation::{Asking, Decided, Way, range_of};
use crate::locks::{LockKind, Took, WaitState, Waiting};
use crate::{Caller, Fh, FileHandle, Vfs};
use holdfast_common::error::ClientError;
use holdfast_data::Unsaved;
use holdfast_meta::{MetaApi, own_creds, pinned};
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::limits::LOCK_LAST_BYTE;
use holdfast_proto::range_lock::Mode;
use holdfast_proto::{FsErrno, pb};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How often a waiting request asks whether it still waits. A lost connection or leader may have lost the grant.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Another client has this long to return a delegation. Then it counts as the holder of the lock, for those that do not
/// wait.
const RECALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Before the first question whether it has done so. Doubles up to the second value.
const RECALL_PAUSE: Duration = Duration::from_millis(1);
const RECALL_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Between two attempts to get into a full queue. Doubles up to the second value, and has jitter.
const QUEUE_PAUSE: Duration = Duration::from_millis(250);
const QUEUE_PAUSE_MAX: Duration = Duration::from_secs(8);

/// A request to lock or unlock a range.
#[derive(Clone, Copy, Debug)]
pub struct LockRequest {
    pub fh: Fh,
    /// The kernel's number of the process or open file description.
    pub owner: u64,
    pub kind: LockKind,
    pub mode: pb::LockMode,
    pub first: u64,
    pub last: u64,
    /// The process, for F_GETLK. Its thread waits.
    pub pid: u32,
}

impl LockRequest {
    fn range(&self) -> pb::LockRange {
        pb::LockRange { first: self.first, last: self.last }
    }

    fn is_whole(&self) -> bool {
        self.kind == LockKind::Flock || (self.first == 0 && self.last == LOCK_LAST_BYTE)
    }

    fn op(&self, ino: u64) -> pb::SetLockOp {
        pb::SetLockOp {
            ino,
            owner: self.owner,
            kind: self.kind.to_wire().into(),
            mode: self.mode.into(),
            range: Some(self.range()),
            pid: self.pid,
            ..pb::SetLockOp::default()
        }
    }
}

/// How one attempt ended.
enum Attempt {
    Granted(Option<pb::Attr>),
    /// Another owner holds the lock, and the caller does not wait.
    Held,
    /// Nobody has decided yet: a delegation has been returned, or another client was asked to return one.
    Undecided,
}

/// Pauses between attempts, while another client returns a delegation.
pub(super) struct RecallBackoff {
    begun: Instant,
    pause: Duration,
}

impl RecallBackoff {
    pub fn new() -> RecallBackoff {
        RecallBackoff { begun: Instant::now(), pause: RECALL_PAUSE }
    }

    /// The other client counts as the holder.
    pub fn is_over(&self) -> bool {
        self.begun.elapsed() > RECALL_TIMEOUT
    }

    pub async fn pause(&mut self) {
        tokio::time::sleep(self.pause).await;
        self.pause = (self.pause * 2).min(RECALL_PAUSE_MAX);
    }
}

impl<M: MetaApi> Vfs<M> {
    /// `waits`: until the lock is granted, or the caller has a pending signal.
    ///
    /// # Errors
    /// EAGAIN, EDEADLK, ENOLCK, EINTR. EIO: the session was lost, or the cluster does not answer.
    pub async fn set_lock(&self, caller: Caller, request: LockRequest, waits: bool) -> Result<(), ClientError> {
        let handle = self.file(request.fh)?;
        self.pages.update(handle.ino, |pages| pages.confirm_replies_to(caller.pid));
        let request = self.with_own_pids(&handle, request);
        if request.mode == pb::LockMode::Unlock {
            return self.unlock(&handle, &request).await;
        }
        self.probe_session_if_idle().await;
        self.guarded_lock(caller, &handle, (&request, waits)).await
    }

    pub(crate) async fn lock(
        &self,
        caller: Caller,
        handle: &FileHandle,
        request: &LockRequest,
        waits: bool,
    ) -> Result<(), ClientError> {
        let LockRequest { fh, owner, kind, .. } = *request;
        let range = range_of(&request.op(handle.ino)).ok_or(FsErrno::Inval)?;
        let mode = Mode::from_wire(request.mode).ok_or(FsErrno::Inval)?;
        let weakens = mode == Mode::Shared
            && self.locks.strongest_released(handle.ino, Trigger::Unlock { owner, kind, range })
                == Some(Mode::Exclusive);
        if weakens && !planted(Bug::UnsavedDowngrade) {
            // After a failure the write lock stays, and so does the data.
            self.flush_for_release(handle, Some(mode), Unsaved::Stays).await?;
        }
        let claim = Claim { kind, fh, range, mode };
        let holder = self.holder(fh, request.pid).await?;
        let session = holder.session;
        self.locks.begin_claim(handle.ino, owner, claim);
        let taken = pinned::to(Some(session), self.take_lock(caller, handle, request, waits)).await;
        let took = match &taken {
            _ if self.meta.session() != session => Took::No,
            Ok(Attempt::Granted(_)) => Took::Yes(request.mode),
            Ok(Attempt::Held | Attempt::Undecided) | Err(ClientError::Refused(_) | ClientError::SessionLost) => {
                Took::No
            }
            Err(_) => Took::Perhaps,
        };
        if let Some(dropping) = self.locks.end_claim(handle.ino, owner, holder, claim, took) {
            self.send_release(dropping).await;
        }
        match taken? {
            // The fence may have looked for locks before this one was there.
            _ if self.meta.session() != session => Err(ClientError::SessionLost),
            Attempt::Granted(attr) => {
                self.set_lock_session(fh, handle, session);
                if !planted(Bug::LockWithoutRefresh) {
                    self.catch_up(handle.ino, attr).await?;
                    self.pages.shrink(handle.ino, caller.pid).await;
                }
                Ok(())
            }
            Attempt::Held | Attempt::Undecided => Err(FsErrno::Again.into()),
        }
    }

    fn set_lock_session(&self, fh: Fh, handle: &FileHandle, session: u64) {
        if handle.lock_session.swap(session, Ordering::Relaxed) != session {
            self.note_handle(fh, handle);
        }
    }

    pub(crate) async fn unlock(&self, handle: &FileHandle, request: &LockRequest) -> Result<(), ClientError> {
        if request.is_whole() || handle.check_locks(self.meta.session()).is_err() {
            self.set_lock_session(request.fh, handle, 0);
        }
        self.release_range(handle, request.kind, request.op(handle.ino)).await
    }

    async fn take_lock(
        &self,
        caller: Caller,
        handle: &FileHandle,
        request: &LockRequest,
        waits: bool,
    ) -> Result<Attempt, ClientError> {
        let mut op = request.op(handle.ino);
        let mut backoff = RecallBackoff::new();
        let mut is_queue_full = false;
        let mut queue_pause = QUEUE_PAUSE;
        loop {
            let releases_begun = self.locks.wait_for_releases(handle.ino).await;
            let attempt = match self.locks.way(handle.ino, self.options.leases).await? {
                Way::Here(()) => self.lock_here(&op, waits).await,
                Way::Cluster(asking) if waits && !is_queue_full => self.wait_for_lock(caller, &op, asking).await,
                Way::Cluster(asking) => self.try_lock(op, asking).await,
            };
            match attempt {
                Ok(Attempt::Undecided) => {
                    if !waits && backoff.is_over() {
                        return Ok(Attempt::Held);
                    }
                    tokio::select! {
                        () = backoff.pause() => {}
                        () = interrupted(caller.pid), if waits => return Err(FsErrno::Intr.into()),
                    }
                }
                // An attempt that does not wait tells a full queue from too many locks.
                Err(ClientError::Refused(FsErrno::NoLck)) if waits && !is_queue_full => is_queue_full = true,
                Ok(Attempt::Held) if is_queue_full => {
                    is_queue_full = false;
                    let percent = 50 + (holdfast_common::random::number() % 50) as u32;
                    tokio::select! {
                        () = tokio::time::sleep(queue_pause * percent / 100) => {}
                        () = interrupted(caller.pid) => return Err(FsErrno::Intr.into()),
                    }
                    queue_pause = (queue_pause * 2).min(QUEUE_PAUSE_MAX);
                }
                // A close on this mount has released locks meanwhile.
                Ok(Attempt::Held) if self.locks.overtaken(handle.ino, op.owner, releases_begun).await => {}
                Err(ClientError::Refused(FsErrno::Deadlk)) if !op.no_deadlock && caller.locks_by_description() => {
                    op.no_deadlock = true;
                }
                ended => return ended,
            }
        }
    }

    /// This mount decides about the file's locks.
    async fn lock_here(&self, op: &pb::SetLockOp, waits: bool) -> Result<Attempt, ClientError> {
        let session = pinned::check(self.meta.session())?;
        // The caller must see what others have written. The answer also proves that the session lives: otherwise
        // another client could have the lock.
        let reply = self.meta.query(&own_creds(), pb::GetattrQuery { ino: op.ino }).await?.reply;
        pinned::check(self.meta.session())?;
        match self.locks.take_here(session, op) {
            Decided::Granted => Ok(Attempt::Granted(reply.attr)),
            Decided::Held if !waits => Ok(Attempt::Held),
            // Who waits stands in the cluster's queue.
            Decided::Held | Decided::NotHere => {
                self.locks.is_now_shared(op.ino);
                self.return_locks(op.ino).await;
                Ok(Attempt::Undecided)
            }
        }
    }

    /// Sends a request for a lock to the cluster. The answer may bring a delegation.
    pub(crate) async fn ask_for_lock(
        &self,
        op: pb::SetLockOp,
        asking: Asking,
    ) -> Result<pb::SetLockReply, ClientError> {
        let session = self.meta.session();
        let op = pb::SetLockOp { delegate: asking.is_alone, ..op };
        let reply = self.meta.mutate(&own_creds(), op).await?.reply;
        if reply.recalls {
            self.locks.is_now_shared(op.ino);
        }
        if let Some(delegation) = &reply.delegation {
            asking.received(session, delegation);
            self.return_when_unused(op.ino, delegation.since);
        }
        Ok(reply)
    }

    async fn try_lock(&self, op: pb::SetLockOp, asking: Asking) -> Result<Attempt, ClientError> {
        match self.ask_for_lock(op, asking).await {
            Ok(reply) if reply.recalls => Ok(Attempt::Undecided),
            Ok(reply) if reply.granted => Ok(Attempt::Granted(reply.attr)),
            Ok(_) | Err(ClientError::Refused(FsErrno::Again)) => Ok(Attempt::Held),
            Err(error) => Err(error),
        }
    }

    async fn wait_for_lock(&self, caller: Caller, op: &pb::SetLockOp, asking: Asking) -> Result<Attempt, ClientError> {
        let mut waiting = self.locks.wait();
        let op = pb::SetLockOp { wait: waiting.number, ..*op };
        let ended = self.queue_for_lock(caller, op, asking, &mut waiting).await;
        if matches!(&ended, Err(error) if !matches!(error, ClientError::Refused(_) | ClientError::SessionLost)) {
            self.locks.abandon(op.ino, op.owner, waiting.number);
        }
        ended
    }

    async fn queue_for_lock(
        &self,
        caller: Caller,
        op: pb::SetLockOp,
        asking: Asking,
        waiting: &mut Waiting<'_>,
    ) -> Result<Attempt, ClientError> {
        let session = self.meta.session();
        let ino = op.ino;
        let reply = self.ask_for_lock(op, asking).await?;
        if reply.recalls {
            return Ok(Attempt::Undecided);
        }
        if reply.granted {
            return Ok(Attempt::Granted(reply.attr));
        }
        let mut interrupted = std::pin::pin!(interrupted(caller.pid));
        loop {
            let state = *waiting.state.borrow_and_update();
            match state {
                WaitState::Granted => return Ok(Attempt::Granted(None)),
                WaitState::Lost => return Err(ClientError::SessionLost),
                WaitState::Waits => {}
                WaitState::Unsure(_) => {
                    if !self.is_waiting(session, ino, waiting.number).await? {
                        return Ok(Attempt::Granted(None));
                    }
                }
            }
            tokio::select! {
                // Fails only if the sender is gone, and this request owns it.
                _ = waiting.state.changed() => {}
                () = &mut interrupted => return self.cancel_wait(ino, waiting.number).await,
                () = tokio::time::sleep(POLL_INTERVAL) => {
                    if !self.is_waiting(session, ino, waiting.number).await? {
                        return Ok(Attempt::Granted(None));
                    }
                }
            }
        }
    }

    async fn is_waiting(&self, session: u64, ino: u64, wait: u64) -> Result<bool, ClientError> {
        match self.meta.query(&own_creds(), pb::LockWaitQuery { session, ino, wait }).await {
            Ok(answer) => Ok(answer.reply.waiting),
            Err(ClientError::Refused(FsErrno::Stale)) => Err(ClientError::SessionLost),
            // There is no leader. The request keeps waiting, and a signal still ends it.
            Err(ClientError::Unavailable(_)) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Cancels a wait after a signal. If the grant was faster, the caller has the lock.
    async fn cancel_wait(&self, ino: u64, wait: u64) -> Result<Attempt, ClientError> {
        match self.meta.mutate(&own_creds(), pb::CancelLockOp { ino, wait }).await?.reply.cancelled {
            true => Err(FsErrno::Intr.into()),
            false => Ok(Attempt::Granted(None)),
        }
    }
}
