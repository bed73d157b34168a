//! Pure bookkeeping of delegations: while no other client asks for a lock of a file, the cluster leaves them to this
//! mount (client/vfs/src/locks/protocol.md). Here is who decides about a file, and the locks that the mount has granted
//! by itself.

use super::LockTable;
use crate::LockOwner;
use crate::inodes::file_locks::{Authority, Delegated, Repair};
use crate::lock_request::range_of;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::SessionId;
use holdfast_proto::delegated_locks::DelegatedLocks;
use holdfast_proto::limits::DELEGATED_LOCKS_MAX;
use holdfast_proto::pb;
use holdfast_proto::range_lock::{Held, Mode, Owner, Range};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A delegation on its way is waited for as long as any operation is.
pub(crate) const TRANSIT_TIMEOUT: Duration = Duration::from_secs(60);
/// While other requests about the file's locks are at the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A file that other clients lock, too, is left to the cluster for this long. Each delegation that is recalled costs
/// two commits more than it saves.
const SHARED_FOR: Duration = Duration::from_secs(3);
pub(super) const SHARED_FILES_MAX: usize = 1024;

/// What became of a request that this mount decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decided {
    Granted,
    /// Another owner on this mount has the lock.
    Held,
    /// The delegation has no room for it.
    Full,
    /// The rules for this case are the cluster's.
    NotHere,
}

/// Where a request about the locks of a file goes, or has got its answer.
#[derive(Debug)]
pub enum Way<R = ()> {
    Here(R),
    Cluster(Asking),
}

/// A request that is at the cluster. Others may be there at the same time, unless this one can bring a delegation.
#[derive(Debug)]
pub struct Asking {
    locks: Arc<LockTable>,
    ino: Ino,
    /// No other request is at the cluster, and none follows until this one has its answer.
    pub is_alone: bool,
}

/// A delegation that is being returned.
#[derive(Debug)]
pub struct Returning {
    locks: Arc<LockTable>,
    pub ino: Ino,
    pub delegation: pb::Delegation,
}

impl Delegated {
    pub(super) fn new(session: SessionId, since: u64, locks: DelegatedLocks) -> Delegated {
        Delegated { session, since, locks, count_max: DELEGATED_LOCKS_MAX, used: Instant::now() }
    }

    fn decide(&mut self, kind: pb::LockKind, wanted: Held) -> Decided {
        let has_room = self.has_room();
        let locks = self.locks.of_mut(kind);
        let is_free = locks.in_the_way(&wanted).next().is_none();
        // A conversion that fails has lost the old lock.
        let converts = kind == pb::LockKind::Flock && locks.mode_at(wanted.owner, 0).is_some();
        match (is_free, has_room) {
            (false, _) if converts => Decided::NotHere,
            (false, _) => Decided::Held,
            (true, false) => Decided::Full,
            (true, true) => Decided::Granted,
        }
    }
}

impl Asking {
    /// The answer has brought a delegation. Nothing was sent since that it does not know of.
    pub fn received(self, session: SessionId, delegation: &pb::Delegation) {
        let Some(locks) = DelegatedLocks::from_wire(session.get(), &delegation.locks) else { return };
        let delegated = Delegated::new(session, delegation.since, locks);
        self.locks.inodes.with_locks(self.ino, |file| {
            self.locks.note_delegation(self.ino, Some(&delegated));
            file.authority = Authority::Mount(delegated);
        });
    }
}

impl Drop for Asking {
    fn drop(&mut self) {
        self.locks.inodes.with_locks(self.ino, |file| {
            file.asking -= 1;
            if self.is_alone && matches!(file.authority, Authority::InTransit) {
                file.authority = Authority::Cluster;
            }
        });
        self.locks.changed.notify_waiters();
    }
}

impl Drop for Returning {
    fn drop(&mut self) {
        self.locks.note_delegation(self.ino, None);
        self.locks.inodes.with_locks(self.ino, |file| file.authority = Authority::Cluster);
        self.locks.changed.notify_waiters();
    }
}

impl LockTable {
    /// Waits while a delegation moves. `may_delegate`: the answer of the cluster may bring one.
    ///
    /// # Errors
    /// It moves for very long: the cluster is away.
    pub async fn way(self: &Arc<Self>, ino: Ino, may_delegate: bool) -> Result<Way, ClientError> {
        match self.way_now(ino, may_delegate && !self.is_shared(ino)) {
            Some(way) => Ok(way),
            // If each of those that wait asked for a delegation, they would go to the cluster one by one.
            None => self.find_way(ino, false).await,
        }
    }

    /// The same for a close, which needs the delegation also where others use the file.
    pub(crate) async fn way_of_close(self: &Arc<Self>, ino: Ino) -> Result<Way, ClientError> {
        self.find_way(ino, true).await
    }

    /// The same for a request that no other one may pass.
    pub(crate) async fn way_alone(self: &Arc<Self>, ino: Ino) -> Result<Way, ClientError> {
        loop {
            match self.find_way(ino, true).await? {
                Way::Cluster(asking) if !asking.is_alone => drop(asking),
                way => return Ok(way),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn find_way(self: &Arc<Self>, ino: Ino, may_delegate: bool) -> Result<Way, ClientError> {
        let began = Instant::now();
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            if let Some(way) = self.way_now(ino, may_delegate) {
                return Ok(way);
            }
            let away = |_| ClientError::Unavailable("the file's locks are being returned to the cluster".into());
            tokio::time::timeout(self.transit_timeout.saturating_sub(began.elapsed()), changed).await.map_err(away)?;
        }
    }

    /// The answer of this mount, or a way to ask the cluster. `here` gives None only if this mount does not decide.
    pub async fn decide<R>(self: &Arc<Self>, ino: Ino, here: impl Fn() -> Option<R>) -> Result<Way<R>, ClientError> {
        loop {
            match self.way(ino, false).await? {
                Way::Here(()) => {
                    if let Some(decided) = here() {
                        return Ok(Way::Here(decided));
                    }
                }
                Way::Cluster(asking) => return Ok(Way::Cluster(asking)),
            }
        }
    }

    fn way_now(self: &Arc<Self>, ino: Ino, may_delegate: bool) -> Option<Way> {
        let mut file = self.inodes.locks(ino);
        match file.authority {
            Authority::InTransit => None,
            Authority::Mount(_) => Some(Way::Here(())),
            Authority::Cluster => {
                let is_alone = may_delegate && file.asking == 0;
                file.asking += 1;
                if is_alone {
                    file.authority = Authority::InTransit;
                }
                Some(Way::Cluster(Asking { locks: self.clone(), ino, is_alone }))
            }
        }
    }

    pub(super) fn with_delegated<R>(&self, ino: Ino, visit: impl FnOnce(&mut Delegated) -> R) -> Option<R> {
        let found = self.inodes.with_locks(ino, |file| match &mut file.authority {
            Authority::Mount(delegated) => {
                delegated.used = Instant::now();
                Some(visit(delegated))
            }
            Authority::Cluster | Authority::InTransit => None,
        });
        found.flatten()
    }

    /// Does a lock or an unlock that this mount has decided.
    fn change_delegated(&self, delegated: &mut Delegated, op: &pb::SetLockOp, range: Range) {
        let range = Some(range.to_wire());
        let change = pb::DelegatedLock { kind: op.kind, owner: op.owner, mode: op.mode, range, pid: op.pid };
        delegated.locks.change(delegated.session.get(), &change);
        self.note_change(Ino::new(op.ino), delegated, change);
    }

    /// Takes a lock, if this mount decides. The session must have been alive after the request came.
    pub(crate) fn take_here(&self, session: SessionId, op: &pb::SetLockOp) -> Decided {
        let (Some(range), Some(mode)) = (range_of(op), Mode::from_wire(op.mode())) else { return Decided::NotHere };
        let wanted = Held { range, owner: Owner { session: session.get(), number: op.owner }, mode, pid: op.pid };
        let take = |delegated: &mut Delegated| {
            if delegated.session != session {
                return Decided::NotHere;
            }
            let decided = delegated.decide(op.kind(), wanted);
            if decided == Decided::Granted {
                self.change_delegated(delegated, op, range);
            }
            decided
        };
        self.with_delegated(Ino::new(op.ino), take).unwrap_or(Decided::NotHere)
    }

    /// None: this mount does not decide, or the delegation is full. An unlock may cut a range in two.
    pub(crate) fn unlock_here(&self, op: &pb::SetLockOp, range: Range) -> Option<()> {
        let unlock =
            |delegated: &mut Delegated| delegated.has_room().then(|| self.change_delegated(delegated, op, range));
        self.with_delegated(Ino::new(op.ino), unlock).flatten()
    }

    /// Removes the next leftover from the delegation, if this mount has one.
    pub(crate) fn repair_here(&self, ino: Ino) {
        self.inodes.with_locks(ino, |file| {
            let Some(Repair::Weaken { op, range, session }) = file.next_repair(ino) else { return };
            let Authority::Mount(delegated) = &mut file.authority else { return };
            let owner = Owner { session: delegated.session.get(), number: op.owner };
            let locks = delegated.locks.of_mut(op.kind());
            locks.unlock(owner, range);
            if session == Some(delegated.session) {
                locks.lock(Held { range, owner, mode: Mode::Shared, pid: op.pid });
            }
            self.note_delegation(ino, Some(delegated));
            file.forget_leftover(&op, range);
            self.note_owner(ino, LockOwner::new(op.owner), file);
        });
    }

    /// None: this mount does not decide.
    pub(crate) fn drop_here(&self, ino: Ino, owners: &[LockOwner]) -> Option<()> {
        let gone = |owner: Owner| owners.contains(&LockOwner::new(owner.number));
        self.with_delegated(ino, |delegated| {
            delegated.locks.flocks.drop_owners(gone);
            delegated.locks.ranges.drop_owners(gone);
            self.note_delegation(ino, Some(delegated));
        })
    }

    /// The first lock in the way of this one. None: this mount does not decide.
    pub(crate) fn held_here(&self, ask: &pb::GetLockQuery, mode: Mode, range: Range) -> Option<Option<pb::LockHeld>> {
        self.with_delegated(Ino::new(ask.ino), |delegated| {
            let session = delegated.session.get();
            let wanted = Held { range, owner: Owner { session, number: ask.owner }, mode, pid: 0 };
            delegated.locks.ranges.in_the_way(&wanted).next().map(|held| {
                let mode = held.mode.to_wire().into();
                let range = Some(held.range.to_wire());
                pb::LockHeld { session, mode, range, pid: held.pid }
            })
        })
    }

    /// Takes the decision from this mount, for `Returning` to give it back. None: the mount does not have it.
    pub(crate) fn begin_return(self: &Arc<Self>, ino: Ino) -> Option<Returning> {
        let taken =
            self.inodes.with_locks(ino, |file| match std::mem::replace(&mut file.authority, Authority::InTransit) {
                Authority::Mount(delegated) => Some(delegated),
                other => {
                    file.authority = other;
                    None
                }
            });
        let Delegated { since, locks, .. } = taken.flatten()?;
        Some(Returning { locks: self.clone(), ino, delegation: pb::Delegation { since, locks: locks.to_wire() } })
    }

    /// The log index that names the delegation of a file. 0: none. None: one moves.
    pub(crate) fn delegated_since(&self, ino: Ino) -> Option<u64> {
        let since = self.inodes.with_locks(ino, |file| match &file.authority {
            Authority::Mount(delegated) => Some(delegated.since),
            Authority::Cluster => Some(0),
            Authority::InTransit => None,
        });
        since.unwrap_or(Some(0))
    }

    /// How long a delegation was of no use: no lock is held, and none was asked for. None: the mount does not have it.
    pub(crate) fn unused_for(&self, ino: Ino, since: u64) -> Option<Duration> {
        let unused = self.inodes.with_locks(ino, |file| match &file.authority {
            Authority::Mount(delegated) if delegated.since == since => {
                let is_used = delegated.locks.count() > 0;
                Some(if is_used { Duration::ZERO } else { delegated.used.elapsed() })
            }
            _ => None,
        });
        unused.flatten()
    }

    /// Another client, or a process that waits, needs the cluster's decision about this file.
    pub(crate) fn is_now_shared(&self, ino: Ino) {
        self.shared.lock().insert(ino, Instant::now());
    }

    fn is_shared(&self, ino: Ino) -> bool {
        self.shared.lock().get(&ino).is_some_and(|since| since.elapsed() < SHARED_FOR)
    }
}
