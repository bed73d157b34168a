//! The locks that this mount may hold, and those that it waits for. `FileLocks` decides; this module notes its changes
//! for the next process, and wakes those who wait. Only metad, or delegation.rs in its place, knows who holds a lock.

pub(crate) mod delegation;
pub(crate) mod expired;
mod last_close;
mod noted;
pub(crate) mod releases;
mod widening;

use crate::inodes::Inodes;
use crate::inodes::file_locks::{Claim, FileLocks, Took};
use crate::{LockOwner, RequestContext};
use holdfast_common::Ino;
use holdfast_common::lru::Lru;
use holdfast_notes::Notes;
use holdfast_notes::kinds::Holder;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// Waits without a request of the kernel have numbers from here on. Each process of a mount begins at a random one.
const OWN_WAITS_FIRST: u64 = 1 << 60;

/// The state of a request in the cluster's queue for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitState {
    Waits,
    /// A grant may have been missed, for the n-th time: ask the cluster.
    Unsure(u64),
    Granted,
    /// The session was lost, and the wait with it.
    Lost,
}

/// The lock table of one client.
#[derive(Debug)]
pub struct LockTable {
    /// Has the `FileLocks` of each file.
    inodes: Arc<Inodes>,
    /// Notified when a release has ended, or a delegation has moved.
    changed: Notify,
    /// Files that other clients lock, too, and since when.
    shared: Mutex<Lru<Ino, Instant, { delegation::SHARED_FILES_MAX }>>,
    /// The requests that wait in a queue of the cluster, by their numbers.
    waits: Mutex<HashMap<u64, Arc<watch::Sender<WaitState>>>>,
    /// Numbers the waits that belong to no request of a kernel.
    next_wait: AtomicU64,
    /// How long a request waits for a release, or for the return of a delegation.
    pub(crate) transit_timeout: std::time::Duration,
    notes: Notes,
    /// The delegations that are noted as wide, each with the number of its noted changes.
    wide_notes: Mutex<HashMap<Ino, u64>>,
    /// Held while a delegation is widened.
    widening: Mutex<()>,
}

/// Owners whose locks of a file are being released. New requests for the file wait while this lives.
#[derive(Debug)]
pub struct Dropping {
    pub locks: Arc<LockTable>,
    pub ino: Ino,
    pub owners: Vec<LockOwner>,
    /// Abandoned waits of these owners. They are cancelled first: a later grant would last as long as the session.
    pub waits: Vec<u64>,
}

/// One request's place among those that wait.
#[derive(Debug)]
pub struct Waiting<'a> {
    locks: &'a LockTable,
    pub number: u64,
    pub state: watch::Receiver<WaitState>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.locks.waits.lock().remove(&self.number);
    }
}

impl LockTable {
    pub fn new(inodes: Arc<Inodes>, notes: Notes) -> LockTable {
        LockTable {
            inodes,
            notes,
            changed: Notify::default(),
            shared: Mutex::default(),
            waits: Mutex::default(),
            wide_notes: Mutex::default(),
            widening: Mutex::default(),
            next_wait: AtomicU64::new(OWN_WAITS_FIRST + holdfast_common::random::number() % OWN_WAITS_FIRST),
            transit_timeout: delegation::TRANSIT_TIMEOUT,
        }
    }

    pub(crate) fn waiting_for_ever(self, waits: bool) -> LockTable {
        if waits { LockTable { transit_timeout: holdfast_meta::config::NO_DEADLINE, ..self } } else { self }
    }

    /// Changes the record of one owner.
    pub(crate) fn change<R>(&self, ino: Ino, owner: LockOwner, change: impl FnOnce(&mut FileLocks) -> R) -> R {
        let mut file = self.inodes.locks(ino);
        let changed = change(&mut file);
        self.note_owner(ino, owner, &file);
        changed
    }

    /// The same, unless a close has removed the owner. Its note must then stay until its release has ended.
    pub(crate) fn change_if_known(&self, ino: Ino, owner: LockOwner, change: impl FnOnce(&mut FileLocks)) {
        self.inodes.with_locks(ino, |file| {
            if file.owners.contains_key(&owner) {
                change(file);
                self.note_owner(ino, owner, file);
            }
        });
    }

    /// Call it before a request for a lock is sent, and `end_claim` after the answer.
    pub(crate) fn begin_claim(&self, cx: RequestContext<'_>, ino: Ino, owner: LockOwner, claim: Claim) {
        self.change(ino, owner, |file| file.begin(owner, claim, cx.id()));
    }

    /// Returns the repair that the owner needs. `took` runs under the table's lock, so that `expire` cannot pass it.
    pub(crate) fn end_claim(
        self: &Arc<Self>,
        cx: RequestContext<'_>,
        ino: Ino,
        owner: LockOwner,
        holder: Holder,
        claim: Claim,
        took: impl FnOnce() -> Took,
    ) -> Option<Dropping> {
        let end = |file: &mut FileLocks| {
            let took = took();
            if let Took::Yes(_) = took {
                file.owners.entry(owner).or_default().granted(claim, holder);
            }
            file.end(owner, claim, took, cx.id())
        };
        self.change(ino, owner, end).map(|owners| self.guard_release(ino, owners))
    }

    /// A wait has ended, and nobody knows whether it stands in the cluster's queue.
    pub fn abandon(&self, ino: Ino, owner: LockOwner, wait: u64) {
        self.inodes.locks(ino).owners.entry(owner).or_default().abandoned.insert(wait);
    }

    /// Waits of an owner that have to be cancelled.
    #[cfg(test)]
    fn abandoned(&self, ino: Ino, owner: LockOwner) -> std::collections::BTreeSet<u64> {
        let waits = self.inodes.with_locks(ino, |file| file.owners.get(&owner).map(|owner| owner.abandoned.clone()));
        waits.flatten().unwrap_or_default()
    }

    pub(crate) fn cancelled(&self, ino: Ino, owner: LockOwner, wait: u64) {
        self.change_if_known(ino, owner, |file| file.forget_wait(owner, wait));
    }

    /// A new number to wait under. In a mount it is that of the request. So the request keeps its place in the
    /// cluster's queue if it comes again in the next process.
    pub fn wait(&self, cx: RequestContext<'_>) -> Waiting<'_> {
        let number = cx.id().unwrap_or_else(|| self.next_wait.fetch_add(1, Ordering::Relaxed) + 1);
        let (sender, state) = watch::channel(WaitState::Waits);
        self.waits.lock().insert(number, Arc::new(sender));
        Waiting { locks: self, number, state }
    }

    /// Records whether a wait that belongs to no request of the kernel may stand in the cluster's queue. The next
    /// process of the mount cancels it.
    pub(crate) fn note_own_wait(&self, op: &pb::SetLockOp, is_open: bool) {
        if op.wait < OWN_WAITS_FIRST {
            return;
        }
        let owner = LockOwner::new(op.owner);
        self.change_if_known(Ino::new(op.ino), owner, |file| {
            let requests = &mut file.owners.entry(owner).or_default().requests;
            if is_open {
                requests.insert(op.wait);
            } else {
                requests.remove(&op.wait);
            }
        });
    }

    /// The server has granted these waits. An empty list means that a grant may have been missed.
    pub fn granted(&self, numbers: &[u64]) {
        let waits = self.waits.lock();
        if numbers.is_empty() {
            waits.values().for_each(|wait| unsure(wait));
        }
        for wait in numbers.iter().filter_map(|number| waits.get(number)) {
            wait.send_replace(WaitState::Granted);
        }
    }
}

fn unsure(wait: &watch::Sender<WaitState>) {
    wait.send_if_modified(|state| {
        let next = match *state {
            WaitState::Waits => WaitState::Unsure(1),
            WaitState::Unsure(count) => WaitState::Unsure(count + 1),
            WaitState::Granted | WaitState::Lost => return false,
        };
        *state = next;
        true
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fh;
    use crate::inodes::file_locks::Close;
    use crate::locks::LockKind;
    use expired::ExpiredLocks;
    use holdfast_data::SessionId;
    use holdfast_proto::range_lock::{Mode, Range};
    use last_close::LAST_CLOSE_LAG;
    use std::collections::BTreeSet;
    use std::time::Duration;

    const FILE: Ino = Ino::new(5);
    const OWNER: LockOwner = LockOwner::new(77);
    const OTHER: LockOwner = LockOwner::new(78);
    const SESSION: SessionId = SessionId::new(3);

    fn locks() -> Arc<LockTable> {
        Arc::new(LockTable::new(Arc::new(Inodes::new(Duration::ZERO)), Notes::default()))
    }

    fn whole(kind: LockKind, fh: u64) -> Claim {
        Claim { kind, fh: Fh(fh), range: Range::ALL, mode: Mode::Exclusive }
    }

    fn holder() -> Holder {
        Holder { session: SESSION.get(), ..Holder::default() }
    }

    fn close(locks: &Arc<LockTable>, owner: LockOwner) -> Option<Dropping> {
        locks.begin_release(FILE, Close::Descriptor { owner }).dropping
    }

    fn last_close(locks: &Arc<LockTable>, fh: u64) -> Option<Dropping> {
        locks.begin_release(FILE, Close::Last(Fh(fh))).dropping
    }

    fn take(locks: &Arc<LockTable>, owner: LockOwner, kind: LockKind, fh: u64, took: Took) {
        locks.begin_claim(RequestContext::NONE, FILE, owner, whole(kind, fh));
        let leftovers = locks.end_claim(RequestContext::NONE, FILE, owner, holder(), whole(kind, fh), || took);
        assert_eq!(leftovers.is_some(), took == Took::Perhaps);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_that_have_waited_for_a_delegation_go_to_the_cluster_together() {
        let locks = locks();
        let round_trip = Duration::from_millis(80);
        let ask = async |_| {
            let way = locks.way(FILE, true).await;
            tokio::time::sleep(round_trip).await;
            way.is_ok()
        };
        let began = tokio::time::Instant::now();
        assert!(!futures::future::join_all((0..1000).map(ask)).await.contains(&false));
        assert_eq!(began.elapsed(), 2 * round_trip);
    }

    #[test]
    fn a_close_drops_only_what_may_be_held() {
        let locks = locks();
        assert!(close(&locks, OWNER).is_none());
        take(&locks, OWNER, LockKind::Range, 1, Took::No);
        assert!(close(&locks, OWNER).is_none());
        take(&locks, OWNER, LockKind::Range, 1, Took::Perhaps);
        assert!(close(&locks, OTHER).is_none());
        assert_eq!(close(&locks, OWNER).map(|drops| drops.owners.clone()), Some(vec![OWNER]));
        assert!(close(&locks, OWNER).is_none());
        assert!(locks.inodes.locks(FILE).is_idle());
    }

    #[test]
    fn a_release_drops_what_was_locked_by_that_descriptor() {
        let locks = locks();
        take(&locks, OWNER, LockKind::Flock, 1, Took::Yes(pb::LockMode::Exclusive));
        take(&locks, OTHER, LockKind::Flock, 2, Took::Yes(pb::LockMode::Exclusive));
        assert_eq!(last_close(&locks, 2).map(|drops| drops.owners.clone()), Some(vec![OTHER]));
        assert!(last_close(&locks, 2).is_none());
    }

    #[test]
    fn a_wait_that_nobody_knows_the_end_of_goes_with_the_close() {
        let locks = locks();
        locks.begin_claim(RequestContext::NONE, FILE, OWNER, whole(LockKind::Flock, 1));
        locks.abandon(FILE, OWNER, 5);
        locks.abandon(FILE, OWNER, 6);
        let leftovers =
            locks.end_claim(RequestContext::NONE, FILE, OWNER, holder(), whole(LockKind::Flock, 1), || Took::Perhaps);
        assert!(leftovers.is_some());
        locks.cancelled(FILE, OWNER, 5);
        assert_eq!(locks.abandoned(FILE, OWNER), BTreeSet::from([6]));
        let dropping = last_close(&locks, 1).expect("it may be held");
        assert_eq!((&dropping.owners[..], &dropping.waits[..]), (&[OWNER][..], &[6][..]));
        assert!(locks.abandoned(FILE, OWNER).is_empty());
    }

    #[test]
    fn what_was_unlocked_as_a_whole_costs_nothing_at_the_close() {
        let locks = locks();
        take(&locks, OWNER, LockKind::Flock, 1, Took::Yes(pb::LockMode::Exclusive));
        assert!(locks.begin_range_release(FILE, OWNER, LockKind::Flock));
        let op = pb::SetLockOp {
            owner: OWNER.get(),
            kind: pb::LockKind::Flock.into(),
            mode: pb::LockMode::Unlock.into(),
            ..Default::default()
        };
        locks.change(FILE, OWNER, |file| {
            file.begin_unlock(OWNER, LockKind::Flock, Range::ALL);
            file.end_unlock(&op, LockKind::Flock, Range::ALL, true);
        });
        assert!(!locks.begin_range_release(FILE, OWNER, LockKind::Flock));
        assert!(last_close(&locks, 1).is_none());
    }

    #[test]
    fn a_lost_session_names_the_descriptors_that_held_something() {
        let locks = locks();
        take(&locks, OWNER, LockKind::Range, 1, Took::Yes(pb::LockMode::Exclusive));
        take(&locks, OTHER, LockKind::Range, 2, Took::Perhaps);
        let wait = locks.wait(RequestContext::NONE);
        let expired = ExpiredLocks { ino: FILE, session: SESSION };
        assert_eq!(locks.expire(SessionId::new(4)), BTreeSet::from([expired]));
        assert_eq!(*wait.state.borrow(), WaitState::Lost);
        let owners = locks.end_reclaim(expired, None).into_keys();
        let handles: Vec<_> = owners.flat_map(|owner| locks.handles_of(FILE, owner)).collect();
        assert_eq!(handles, [Fh(1)]);
        assert!(locks.is_lost(FILE, OWNER));
        assert!(close(&locks, OWNER).is_some(), "a lost lock is recorded until its close");
        assert!(!locks.is_lost(FILE, OWNER));
        assert!(close(&locks, OWNER).is_none());
    }

    #[test]
    fn a_grant_finds_its_wait_and_an_empty_one_makes_all_ask() {
        let locks = locks();
        let one = locks.wait(RequestContext::NONE);
        let two = locks.wait(RequestContext::NONE);
        locks.granted(&[one.number]);
        locks.granted(&[]);
        assert_eq!((*one.state.borrow(), *two.state.borrow()), (WaitState::Granted, WaitState::Unsure(1)));
        drop((one, two));
        assert!(locks.waits.lock().is_empty());
    }

    #[tokio::test]
    async fn a_request_waits_for_a_close_that_is_giving_up() {
        let locks = locks();
        take(&locks, OWNER, LockKind::Flock, 1, Took::Yes(pb::LockMode::Exclusive));
        take(&locks, OTHER, LockKind::Flock, 2, Took::Yes(pb::LockMode::Exclusive));
        let begun = locks.wait_for_releases(FILE).await;
        let drops = last_close(&locks, 1).expect("held");
        assert!(locks.has_released_since(FILE, begun));
        let mut ended = std::pin::pin!(locks.wait_for_releases(FILE));
        assert!(futures::poll!(ended.as_mut()).is_pending());
        assert!(futures::poll!(Box::pin(locks.wait_for_last_closes(FILE))).is_pending());
        drop(drops);
        assert_eq!(ended.await, begun + 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_waits_for_the_release_of_what_was_just_closed() {
        let locks = locks();
        take(&locks, OWNER, LockKind::Flock, 1, Took::Yes(pb::LockMode::Exclusive));
        locks.begin_claim(RequestContext::NONE, FILE, OTHER, whole(LockKind::Flock, 2));
        let begun = locks.wait_for_releases(FILE).await;
        assert!(!locks.overtaken(FILE, OTHER, begun).await, "nobody has closed anything");
        locks.closed(FILE, Fh(1));
        assert!(!locks.overtaken(FILE, OWNER, begun).await, "its own");
        let mut overtaken = std::pin::pin!(locks.overtaken(FILE, OTHER, begun));
        assert!(futures::poll!(overtaken.as_mut()).is_pending());
        drop(last_close(&locks, 1));
        assert!(overtaken.await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_stands_where_another_descriptor_is_left() {
        let locks = locks();
        take(&locks, OWNER, LockKind::Flock, 1, Took::Yes(pb::LockMode::Exclusive));
        let begun = locks.wait_for_releases(FILE).await;
        locks.closed(FILE, Fh(1));
        let start = Instant::now();
        assert!(!locks.overtaken(FILE, OTHER, begun).await);
        assert!(!locks.overtaken(FILE, OTHER, begun).await);
        assert_eq!(start.elapsed(), LAST_CLOSE_LAG, "once for each close");
    }
}
