//! Takes locks. The first lock of a file costs one commit. If no other client asks for any, the cluster leaves the
//! file's locks to this mount (table/delegation.rs), and further ones cost nothing. Else the caller gets EAGAIN, or
//! waits in the cluster's queue until the server grants the lock.
//!
//! As on NFS, locks order data. Written data is committed before a lock is released or weakened. The next holder sees
//! it, also through descriptors that were open before.
//!
//! Invariant: a request that fails leaves no lock and no wait behind (repair.rs).

use super::Locks;
use super::table::delegation::{Asking, Decided, Way};
use super::table::{WaitState, Waiting};
use crate::context::EndedBy;
use crate::inodes::file_locks::{Claim, Took};
use crate::lock_request::LockRequest;
use crate::locks::send_in_order;
use crate::process::system_call::SystemCall;
use crate::{Caller, FileHandle, RequestContext};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::{HasSession, OnFailure, SessionId};
use holdfast_meta::{MutationContext, own_creds};
use holdfast_notes::kinds::Holder;
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::range_lock::{Mode, Range};
use holdfast_proto::{FsErrno, pb};
use std::time::Duration;
use tokio::time::Instant;

/// How often a waiting request asks whether it still waits. A lost connection or leader may have lost the grant.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Another client has this long to return a delegation. Then it counts as the holder of the lock, for those that do not
/// wait.
const RECALL_TIMEOUT: Duration = Duration::from_secs(3);
/// An attempt that takes longer has met an outage.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// The pause before each question whether it has done so is half of the time so far, within these limits.
const RECALL_PAUSE: Duration = Duration::from_millis(1);
const RECALL_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Between two attempts to get into a full queue. Doubles up to the second value, and has jitter.
const QUEUE_PAUSE: Duration = Duration::from_millis(250);
const QUEUE_PAUSE_MAX: Duration = Duration::from_secs(8);

/// Who asks for a lock.
#[derive(Clone, Copy)]
struct Taker<'a> {
    cx: RequestContext<'a>,
    /// The only one that may get the lock.
    session: SessionId,
    thread: u32,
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
struct RecallBackoff {
    begun: Instant,
}

impl RecallBackoff {
    pub fn new() -> RecallBackoff {
        RecallBackoff { begun: Instant::now() }
    }

    /// An attempt has ended. After an outage, the other client gets its whole time anew.
    pub fn answered(&mut self, asked: Instant) {
        if asked.elapsed() >= ANSWER_MAX {
            self.begun = Instant::now();
        }
    }

    /// The other client counts as the holder.
    pub fn is_over(&self) -> bool {
        self.begun.elapsed() > RECALL_TIMEOUT
    }

    pub async fn pause(&self) {
        tokio::time::sleep((self.begun.elapsed() / 2).clamp(RECALL_PAUSE, RECALL_PAUSE_MAX)).await;
    }
}

impl Locks {
    pub(crate) async fn lock(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        handle: &FileHandle,
        request: &LockRequest,
        waits: bool,
    ) -> Result<(), ClientError> {
        self.lock_inode(cx, caller, handle.ino, Some(handle), request, waits).await
    }

    /// `handle`: None for a directory. A request whose session is lost asks again under the next one.
    pub(super) async fn lock_inode(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        ino: Ino,
        handle: Option<&FileHandle>,
        request: &LockRequest,
        waits: bool,
    ) -> Result<(), ClientError> {
        loop {
            let session = SessionId::of(&self.meta);
            match self.lock_in_session(cx, caller, ino, handle, request, waits).await {
                Err(ClientError::SessionLost) => {}
                locked => return locked,
            }
            let replaced = Box::pin(session.await_next(&self.meta, ino));
            let ended_by = self.ending_signals(caller, ino, request, request.claim()?, waits);
            cx.unless_ended(ended_by, replaced).await.ok_or(FsErrno::Intr)??;
        }
    }

    /// Whether the request turns a write lock of its owner into a read lock.
    fn weakens(&self, ino: Ino, request: &LockRequest, claim: Claim) -> bool {
        self.table.strongest_released(ino, request.replacing(claim)) > Some(claim.mode)
    }

    /// Any signal ends a request that could block on a local filesystem. Programs expect no EINTR from other ones.
    fn ending_signals(&self, caller: Caller, ino: Ino, request: &LockRequest, claim: Claim, waits: bool) -> EndedBy {
        let has_all = || self.inodes.with_locks(ino, |file| file.has_all_of(request.owner, claim)) == Some(true);
        let may_block = waits && !self.weakens(ino, request, claim) && !has_all();
        if may_block { EndedBy::AnySignal { thread: caller.pid } } else { EndedBy::FatalSignal }
    }

    async fn lock_in_session(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        ino: Ino,
        handle: Option<&FileHandle>,
        request: &LockRequest,
        waits: bool,
    ) -> Result<(), ClientError> {
        let owner = request.owner;
        let claim = request.claim()?;
        let weakens = self.weakens(ino, request, claim);
        if let Some(handle) = handle.filter(|_| weakens && !planted(Bug::UnsavedDowngrade)) {
            self.writer.save_data_of_dead_writers().await;
            // After a failure the write lock stays, and so does the data.
            self.writer.flush_for_release(handle, Some(claim.mode), OnFailure::Keep).await?;
        }
        let ended_by = self.ending_signals(caller, ino, request, claim, waits && !weakens);
        let repeated = cx.id().filter(|_| cx.is_repeated());
        let prepared = cx.unless_ended(ended_by, self.prepare_lock(ino, handle, request, claim)).await;
        let holder = prepared.unwrap_or(Err(FsErrno::Intr.into())).inspect_err(|error| {
            // A lock that is reported as lost stays lost.
            if *error != FsErrno::Io.into() {
                self.repair_locks(ino, owner, |file| file.fail_unsent(owner, claim, repeated));
                self.fence.fence_if_lost(ino, owner);
            }
        })?;

        self.table.begin_claim(cx, ino, owner, claim);
        let mut open_wait = repeated;
        let taking = self.take_and_refresh(
            Taker { cx, session: holder.session(), thread: caller.pid },
            ino,
            request,
            waits,
            &mut open_wait,
        );
        let taken = cx.unless_ended(ended_by, taking).await;
        let took = match &taken {
            Some(Ok(())) => Took::Yes(request.mode),
            Some(Err(ClientError::Refused(_))) if open_wait.is_none() => Took::No,
            Some(Err(_)) | None => Took::Perhaps,
        };
        if let Some(wait) = open_wait.filter(|_| took == Took::Perhaps) {
            self.table.abandon(ino, owner, wait);
        }
        let mut result = taken.unwrap_or(Err(FsErrno::Intr.into()));
        let in_this_session = || {
            if SessionId::of(&self.meta) == holder.session() {
                return took;
            }
            result = Err(ClientError::SessionLost);
            Took::No
        };
        if let Some(repair) = self.table.end_claim(cx, ino, owner, holder, claim, in_this_session) {
            self.release_in_background(repair);
        }
        result.inspect_err(|_| self.fence.fence_if_lost(ino, owner))
    }

    /// Waits until the owner's earlier locks are settled: released, reclaimed, or known to be lost.
    async fn prepare_lock(
        &self,
        ino: Ino,
        handle: Option<&FileHandle>,
        request: &LockRequest,
        claim: Claim,
    ) -> Result<Holder, ClientError> {
        self.abandoned.before_lock(ino).ended().await;
        let away = |_| ClientError::Unavailable("earlier locks of the file are not released yet".into());
        tokio::time::timeout(self.table.transit_timeout, self.table.wait_for_releases(ino)).await.map_err(away)?;
        self.fence.probe_session_if_idle().await;
        let holder = self.fence.holder(request.fh, request.pid).await?;
        if let Some(handle) = handle {
            handle.check_attached(holder.session()).inspect_err(|_| self.table.tell_loss(ino, request.owner))?;
        }
        if self.table.is_lost(ino, request.owner) {
            Box::pin(self.fence.may_lock_again(ino, request.owner, claim)).await?;
        }
        Ok(holder)
    }

    /// `open_wait` has the number of the request's wait for as long as that may stand in the cluster's queue.
    async fn take_and_refresh(
        &self,
        taker: Taker<'_>,
        ino: Ino,
        request: &LockRequest,
        waits: bool,
        open_wait: &mut Option<u64>,
    ) -> Result<(), ClientError> {
        let Attempt::Granted(attr) = self.take_lock(taker, ino, request, waits, open_wait).await? else {
            // An earlier process of the mount cannot have got the lock either.
            *open_wait = None;
            return Err(FsErrno::Again.into());
        };
        if !planted(Bug::LockWithoutRefresh) {
            self.attributes.catch_up(ino, attr).await?;
        }
        Ok(())
    }

    async fn take_lock(
        &self,
        taker: Taker<'_>,
        ino: Ino,
        request: &LockRequest,
        waits: bool,
        open_wait: &mut Option<u64>,
    ) -> Result<Attempt, ClientError> {
        let mut op = request.op(ino);
        let mut backoff = RecallBackoff::new();
        let mut is_queue_full = false;
        let mut queue_pause = QUEUE_PAUSE;
        loop {
            let asked = Instant::now();
            let releases_begun = self.table.wait_for_releases(ino).await;
            let attempt = match self.table.way(ino, self.options.leases).await? {
                Way::Here(()) => self.lock_here(taker.session, &op, waits).await,
                Way::Cluster(asking) if waits && !is_queue_full => {
                    self.wait_for_lock(taker, &op, asking, open_wait).await
                }
                Way::Cluster(asking) => self.try_lock(taker.session, op, asking).await,
            };
            match attempt {
                Ok(Attempt::Undecided) => {
                    backoff.answered(asked);
                    if !waits && backoff.is_over() {
                        return Ok(Attempt::Held);
                    }
                    tokio::select! {
                        () = backoff.pause() => {}
                        () = taker.cx.interrupted(taker.thread), if waits => return Err(FsErrno::Intr.into()),
                    }
                }
                // An attempt that does not wait tells a full queue from too many locks.
                Err(ClientError::Refused(FsErrno::NoLck)) if waits && !is_queue_full => is_queue_full = true,
                Ok(Attempt::Held) if is_queue_full => {
                    is_queue_full = false;
                    let percent = 50 + (holdfast_common::random::number() % 50) as u32;
                    tokio::select! {
                        () = tokio::time::sleep(queue_pause * percent / 100) => {}
                        () = taker.cx.interrupted(taker.thread) => return Err(FsErrno::Intr.into()),
                    }
                    queue_pause = (queue_pause * 2).min(QUEUE_PAUSE_MAX);
                }
                // A close on this mount has released locks meanwhile.
                Ok(Attempt::Held) if self.table.overtaken(ino, request.owner, releases_begun).await => {}
                Err(ClientError::Refused(FsErrno::Deadlk))
                    if !op.no_deadlock
                        && self.pages.callers().system_call(taker.thread).await == Some(SystemCall::OfdLockWait) =>
                {
                    op.no_deadlock = true;
                }
                ended => return ended,
            }
        }
    }

    /// This mount decides about the file's locks.
    async fn lock_here(&self, session: SessionId, op: &pb::SetLockOp, waits: bool) -> Result<Attempt, ClientError> {
        let check_session =
            || if SessionId::of(&self.meta) == session { Ok(()) } else { Err(ClientError::SessionLost) };
        check_session()?;
        // The caller must see what others have written. The answer also proves that the session lives: otherwise
        // another client could have the lock.
        let reply = self.meta.query(&own_creds(), pb::GetattrQuery { ino: op.ino }).await?.reply;
        check_session()?;
        let mut decided = self.table.take_here(session, op);
        if decided == Decided::Full {
            self.make_room(Ino::new(op.ino));
            decided = self.table.take_here(session, op);
        }
        match decided {
            Decided::Granted => Ok(Attempt::Granted(reply.attr)),
            Decided::Held if !waits => Ok(Attempt::Held),
            // Who waits stands in the cluster's queue.
            Decided::Held | Decided::Full | Decided::NotHere => {
                self.leave_to_cluster(Ino::new(op.ino));
                Ok(Attempt::Undecided)
            }
        }
    }

    /// Sends a request for a lock to the cluster. The answer may bring a delegation.
    pub(crate) async fn ask_for_lock(
        &self,
        session: SessionId,
        op: pb::SetLockOp,
        asking: Asking,
    ) -> Result<pb::SetLockReply, ClientError> {
        let op = pb::SetLockOp { delegate: asking.is_alone, ..op };
        let reply = send_in_order(&self.meta, Some(session), op).await?;
        if reply.recalls {
            self.table.is_now_shared(Ino::new(op.ino));
        }
        if let Some(delegation) = &reply.delegation {
            asking.received(session, delegation);
            self.return_when_unused(Ino::new(op.ino), delegation.since);
        }
        Ok(reply)
    }

    async fn try_lock(&self, session: SessionId, op: pb::SetLockOp, asking: Asking) -> Result<Attempt, ClientError> {
        match self.ask_for_lock(session, op, asking).await {
            Ok(reply) if reply.recalls => Ok(Attempt::Undecided),
            Ok(reply) if reply.granted => Ok(Attempt::Granted(reply.attr)),
            Ok(_) | Err(ClientError::Refused(FsErrno::Again)) => Ok(Attempt::Held),
            Err(error) => Err(error),
        }
    }

    async fn wait_for_lock(
        &self,
        taker: Taker<'_>,
        op: &pb::SetLockOp,
        asking: Asking,
        open_wait: &mut Option<u64>,
    ) -> Result<Attempt, ClientError> {
        let mut waiting = self.table.wait(taker.cx);
        let op = pb::SetLockOp { wait: waiting.number, ..*op };
        *open_wait = Some(waiting.number);
        self.table.note_own_wait(&op, true);
        let ended = self.queue_for_lock(taker, op, asking, &mut waiting).await;
        self.table.note_own_wait(&op, false);
        if matches!(ended, Ok(_) | Err(ClientError::Refused(_))) {
            *open_wait = None;
        }
        ended
    }

    async fn queue_for_lock(
        &self,
        taker: Taker<'_>,
        op: pb::SetLockOp,
        asking: Asking,
        waiting: &mut Waiting<'_>,
    ) -> Result<Attempt, ClientError> {
        let session = taker.session;
        let ino = Ino::new(op.ino);
        let reply = self.ask_for_lock(session, op, asking).await?;
        if reply.recalls {
            return Ok(Attempt::Undecided);
        }
        if reply.granted {
            return Ok(Attempt::Granted(reply.attr));
        }
        let mut interrupted = std::pin::pin!(taker.cx.interrupted(taker.thread));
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
                () = &mut interrupted => return self.cancel_wait(session, ino, waiting.number).await,
                () = tokio::time::sleep(POLL_INTERVAL) => {
                    if !self.is_waiting(session, ino, waiting.number).await? {
                        return Ok(Attempt::Granted(None));
                    }
                }
            }
        }
    }

    async fn is_waiting(&self, session: SessionId, ino: Ino, wait: u64) -> Result<bool, ClientError> {
        let ask = pb::LockWaitQuery { session: session.get(), ino: ino.get(), wait };
        match self.meta.query(&own_creds(), ask).await {
            Ok(answer) => Ok(answer.reply.waiting),
            Err(ClientError::Refused(FsErrno::Stale)) => Err(ClientError::SessionLost),
            // There is no leader. The request keeps waiting, and a signal still ends it.
            Err(ClientError::Unavailable(_)) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Cancels a wait after a signal. If the grant was faster, the caller has the lock.
    async fn cancel_wait(&self, session: SessionId, ino: Ino, wait: u64) -> Result<Attempt, ClientError> {
        let pinned = MutationContext::NONE.pinned_to(Some(session.get()));
        match self
            .meta
            .mutate_in(pinned, &own_creds(), pb::CancelLockOp { ino: ino.get(), wait })
            .await?
            .reply
            .cancelled
        {
            true => Err(FsErrno::Intr.into()),
            false => Ok(Attempt::Granted(None)),
        }
    }

    pub(crate) async fn find_lock(&self, ask: pb::GetLockQuery) -> Result<Option<pb::LockHeld>, ClientError> {
        let range = ask.range.as_ref().and_then(Range::from_wire).ok_or(FsErrno::Inval)?;
        // Since Linux 6.6, F_OFD_GETLK may ask for F_UNLCK.
        let mode = Mode::from_wire(ask.mode()).ok_or(FsErrno::Inval)?;
        if self.table.delegated_since(Ino::new(ask.ino)) != Some(0) {
            // A delegation ends with its session.
            self.fence.probe_session(Ino::new(ask.ino)).await?;
            self.fence.session_after_reclaim().await?;
        }
        let backoff = RecallBackoff::new();
        loop {
            let _asking = match self.table.decide(Ino::new(ask.ino), || self.table.held_here(&ask, mode, range)).await?
            {
                Way::Here(held) => return Ok(held),
                Way::Cluster(asking) => asking,
            };
            let reply = self.meta.query(&own_creds(), ask).await?.reply;
            if !reply.delegated {
                return Ok(reply.held);
            }
            if backoff.is_over() {
                // Another client decides, and does not answer. It counts as the holder.
                let mode = pb::LockMode::Exclusive.into();
                let range = Some(Range::ALL.to_wire());
                return Ok(Some(pb::LockHeld { mode, range, ..Default::default() }));
            }
            self.meta.mutate(&own_creds(), pb::DropLocksOp { ino: ask.ino, owners: Vec::new() }).await?;
            backoff.pause().await;
        }
    }
}
