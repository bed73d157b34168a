//! The state machine of one file's locks on this mount: who may hold which bytes, and what an unlock, a close or a
//! last close ends. It does no IO and reads no clock.
//!
//! Invariant: the cluster has no lock of this mount that is not in a `Mark`, or being released. A lock that no program
//! was told of is pending or a leftover.

mod leftovers;

pub(crate) use leftovers::Repair;

use crate::{Fh, LockOwner};
use holdfast_data::SessionId;
use holdfast_notes::kinds::Holder;
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::delegated_locks::DelegatedLocks;
use holdfast_proto::pb;
use holdfast_proto::range_lock::{Held, Mode, Owner, Range, RangeLocks};
use std::collections::{BTreeSet, HashMap};
use tokio::time::Instant;

/// The two kinds of locks, which do not see each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockKind {
    Flock,
    Range,
}

impl LockKind {
    pub fn to_wire(self) -> pb::LockKind {
        match self {
            LockKind::Flock => pb::LockKind::Flock,
            LockKind::Range => pb::LockKind::Range,
        }
    }
}

/// Whether a request has taken a lock, as far as the close of the file is concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Took {
    Yes(pb::LockMode),
    /// The request changed nothing.
    No,
    /// There was no answer.
    Perhaps,
}

/// A request for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub kind: LockKind,
    pub fh: Fh,
    pub range: Range,
    pub mode: Mode,
}

/// The call that releases locks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Trigger {
    /// An owner unlocks these bytes, or locks them anew.
    Unlock {
        owner: LockOwner,
        kind: LockKind,
        range: Range,
    },
    Close(Close),
}

/// The kernel's two messages about a close.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Close {
    /// FUSE_FLUSH: a process closes one of its descriptors, which ends all its range locks in the file.
    Descriptor { owner: LockOwner },
    /// FUSE_RELEASE: an open file has no descriptor and no mapping left, which ends all that was locked with it.
    Last(Fh),
}

/// Counts the closes that release locks of one file.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Releases {
    pub running: u32,
    /// Also those that have ended.
    pub begun: u64,
}

/// Owners whose locks are being released, with their abandoned waits. It counts in `Releases::running`.
pub(crate) struct ReleasedOwners {
    pub owners: Vec<LockOwner>,
    pub waits: Vec<u64>,
}

/// In a `Mark`, ranges belong to the handles that have locked them.
fn taker(fh: Fh) -> Owner {
    Owner { session: 0, number: fh.0 }
}

fn unlock_all(ranges: &mut RangeLocks, range: Range) {
    while let Some(held) = ranges.as_slice().iter().find(|held| held.range.overlaps(&range)) {
        ranges.unlock(held.owner, range);
    }
}

/// Locks of one kind of one owner of one file.
#[derive(Debug, Default)]
pub(crate) struct Mark {
    /// Requests that are sent or wait.
    pending: Vec<Range>,
    /// The ranges that the owner was granted, and has not unlocked.
    taken: RangeLocks,
    /// Leftovers: ranges in which the cluster may have more than `taken`.
    left: RangeLocks,
    /// Two requests for the same bytes were under way at the same time, and nobody knows which was decided last.
    overlaps: bool,
    /// A grant is certain, and not all of it is unlocked.
    pub(crate) holds: bool,
    /// The lock that is held, where that is certain.
    pub(crate) mode: Option<pb::LockMode>,
}

impl Mark {
    /// An earlier process of the mount has locked this with a handle.
    pub(crate) fn inherit(&mut self, fh: Fh, range: Range, mode: Mode) {
        self.holds = true;
        self.taken.lock(Held { range, owner: taker(fh), mode, pid: 0 });
    }

    fn is_idle(&self) -> bool {
        self.pending.is_empty() && self.taken.is_empty() && self.left.is_empty()
    }

    fn held(&self) -> impl Iterator<Item = &Held> {
        self.taken.as_slice().iter()
    }

    fn end_pending(&mut self, range: Range) {
        if let Some(at) = self.pending.iter().position(|pending| *pending == range) {
            self.pending.swap_remove(at);
        }
    }

    /// Whether a grant would turn a write lock into a read lock.
    fn is_weakened_by(&self, claim: Claim) -> bool {
        let is_replaced = |held: &Held| held.mode > claim.mode && held.range.overlaps(&claim.range);
        self.holds && self.held().any(is_replaced)
    }

    fn has_all_of(&self, claim: Claim) -> bool {
        let mut missing = RangeLocks::default();
        missing.lock(Held { range: claim.range, owner: taker(claim.fh), mode: claim.mode, pid: 0 });
        self.held().filter(|held| held.mode >= claim.mode).for_each(|held| unlock_all(&mut missing, held.range));
        self.holds && missing.is_empty()
    }
}

/// The locks of one owner in one file. An owner is a process, or an open file for flock(2) and OFD locks.
#[derive(Debug, Default)]
pub(crate) struct OwnerLocks {
    /// Indexed by `LockKind`.
    pub(crate) marks: [Mark; 2],
    /// The session and the processes, as of the last grant.
    pub(crate) holder: Holder,
    /// A call has failed with EIO because these locks are lost.
    pub(crate) knows_loss: bool,
    /// Descriptors that the owner locked with.
    pub(crate) fhs: BTreeSet<Fh>,
    /// The latest close of one of these descriptors. Only FUSE_RELEASE tells whether it was the last one.
    pub(crate) closed: Option<Instant>,
    /// Waits that may stand in the cluster's queue although no thread waits any more: there was no answer.
    pub(crate) abandoned: BTreeSet<u64>,
    /// The kernel's requests that are under way. Each waits under its own number.
    pub(crate) requests: BTreeSet<u64>,
    /// Those of an earlier process of the mount that have not come again yet.
    pub(crate) inherited: BTreeSet<u64>,
}

impl OwnerLocks {
    pub(crate) fn holds(&self) -> bool {
        self.marks.iter().any(|mark| mark.holds)
    }

    /// The ranges of the marks that `counts` selects. In the result, the owners are the handles.
    pub(crate) fn ranges(&self, counts: fn(&Mark) -> bool) -> impl Iterator<Item = pb::DelegatedLock> {
        let marks =
            [LockKind::Flock, LockKind::Range].into_iter().zip(&self.marks).filter(move |(_, mark)| counts(mark));
        marks.flat_map(|(kind, mark)| {
            mark.held().map(move |held| {
                let kind = kind.to_wire().into();
                let mode = held.mode.to_wire().into();
                let range = Some(held.range.to_wire());
                pb::DelegatedLock { kind, owner: held.owner.number, mode, range, pid: 0 }
            })
        })
    }

    pub(crate) fn ranges_count(&self) -> usize {
        self.marks.iter().map(|mark| mark.taken.as_slice().len()).sum()
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.holds() && self.holder.has_lost
    }

    /// The lost locks that a request is about. A flock of another handle belongs to a closed file with the same number.
    fn lost_for(&self, claim: Claim) -> impl Iterator<Item = &Held> {
        let is_own = move |held: &&Held| claim.kind == LockKind::Range || held.owner == taker(claim.fh);
        self.marks[claim.kind as usize].held().filter(is_own).take_while(|_| self.is_lost())
    }

    /// Whether a grant would let the owner believe that it has held a lost lock all the time.
    fn would_hide_loss(&self, claim: Claim) -> bool {
        let converts = |held: &Held| held.range.overlaps(&claim.range) && held.mode != claim.mode;
        self.lost_for(claim).any(|held| !self.knows_loss || converts(held))
    }

    /// Call it before the mark has the lock. A loss lasts until a lock replaces all that was lost.
    pub(crate) fn granted(&mut self, claim: Claim, holder: Holder) {
        let is_beside = |held: &Held| held.range.first < claim.range.first || held.range.last > claim.range.last;
        let is_of_other_kind = self.is_lost() && !self.marks[claim.kind as usize].holds;
        let has_lost = is_of_other_kind || self.would_hide_loss(claim) || self.lost_for(claim).any(is_beside);
        self.holder = Holder { has_lost, ..holder };
        self.knows_loss &= has_lost;
    }

    pub(crate) fn is_idle(&self) -> bool {
        let has_waits = !self.abandoned.is_empty() || !self.inherited.is_empty();
        self.marks.iter().all(Mark::is_idle) && !has_waits
    }
}

/// Who decides about the locks of a file.
#[derive(Debug, Default)]
pub(crate) enum Authority {
    #[default]
    Cluster,
    /// A delegation is asked for, or returned. Until then all requests wait.
    InTransit,
    Mount(Delegated),
}

/// The locks of a file that this mount decides about.
#[derive(Debug)]
pub(crate) struct Delegated {
    pub(crate) session: SessionId,
    /// Names the delegation: the log index at which it was given.
    pub(crate) since: u64,
    pub(crate) locks: DelegatedLocks,
    /// The mount decides while the file has fewer locks.
    pub(crate) count_max: usize,
    /// The last request that this mount has decided. An idle delegation is returned.
    pub(crate) used: Instant,
}

/// Locks of one file.
#[derive(Debug, Default)]
pub struct FileLocks {
    pub(crate) owners: HashMap<LockOwner, OwnerLocks>,
    pub(crate) releases: Releases,
    pub(crate) authority: Authority,
    /// Requests that are at the cluster.
    pub(crate) asking: u32,
    /// When other processes were last found to use the locks. Closes do not ask for the delegation for a while.
    pub(crate) delegation_refused: Option<Instant>,
}

impl FileLocks {
    pub(crate) fn is_idle(&self) -> bool {
        let is_plain = matches!(self.authority, Authority::Cluster) && self.asking == 0;
        self.owners.is_empty() && self.releases.running == 0 && is_plain
    }

    /// Whether the request must fail because its owner has lost a lock.
    pub(crate) fn would_hide_loss(&self, owner: LockOwner, claim: Claim) -> bool {
        self.owners.get(&owner).is_some_and(|locks| locks.would_hide_loss(claim))
    }

    /// Whether the owner holds the bytes already, so that the request would not wait on a local disk.
    pub(crate) fn has_all_of(&self, owner: LockOwner, claim: Claim) -> bool {
        self.owners
            .get(&owner)
            .is_some_and(|locks| !locks.is_lost() && locks.marks[claim.kind as usize].has_all_of(claim))
    }

    /// `request`: the kernel's.
    pub(crate) fn begin(&mut self, owner: LockOwner, claim: Claim, request: Option<u64>) {
        let locks = self.owners.entry(owner).or_default();
        locks.fhs.insert(claim.fh);
        if let Some(id) = request {
            locks.inherited.remove(&id);
            locks.requests.insert(id);
        }
        let mark = &mut locks.marks[claim.kind as usize];
        mark.mode = None;
        mark.overlaps &= !mark.pending.is_empty();
        mark.overlaps |= mark.pending.iter().any(|pending| pending.overlaps(&claim.range));
        mark.give_up_for(claim);
        mark.pending.push(claim.range);
    }

    pub(crate) fn end(
        &mut self,
        owner: LockOwner,
        claim: Claim,
        took: Took,
        request: Option<u64>,
    ) -> Option<ReleasedOwners> {
        // A close may have removed the owner meanwhile.
        let locks = self.owners.entry(owner).or_default();
        let Claim { kind, fh, range, mode } = claim;
        locks.fhs.insert(fh);
        request.inspect(|id| _ = locks.requests.remove(id));
        let mark = &mut locks.marks[kind as usize];
        mark.end_pending(range);
        if let Took::Yes(granted) = took {
            // Without a certain order, a write lock may have outlasted this request.
            let earlier = mark.held().filter(|held| mark.overlaps && held.range.overlaps(&range));
            let mode = earlier.map(|held| held.mode).fold(mode, Mode::max);
            unlock_all(&mut mark.left, range);
            unlock_all(&mut mark.taken, range);
            mark.taken.lock(Held { range, owner: taker(fh), mode, pid: 0 });
            mark.holds = true;
            mark.mode = (!mark.overlaps).then_some(granted);
        } else if took == Took::Perhaps {
            locks.may_have_got(claim);
        }
        self.begin_repair(owner)
    }

    /// Returns whether the owner may hold a lock of this kind.
    pub(crate) fn begin_range_release(&mut self, owner: LockOwner, kind: LockKind) -> bool {
        let Some(locks) = self.owners.get_mut(&owner) else { return false };
        let mark = &mut locks.marks[kind as usize];
        mark.mode = None;
        !mark.is_idle()
    }

    /// The strongest lock that may end.
    pub(crate) fn strongest_released(&self, trigger: Trigger) -> Option<Mode> {
        let held = match trigger {
            Trigger::Unlock { owner, kind, range } => {
                let mark = &self.owners.get(&owner)?.marks[kind as usize];
                mark.held().filter(|held| held.range.overlaps(&range)).max_by_key(|held| held.mode)
            }
            Trigger::Close(Close::Descriptor { owner }) => {
                self.owners.get(&owner)?.marks.iter().flat_map(Mark::held).max_by_key(|held| held.mode)
            }
            Trigger::Close(Close::Last(fh)) => {
                let all = self.owners.values().flat_map(|locks| &locks.marks).flat_map(Mark::held);
                all.filter(|held| held.owner == taker(fh)).max_by_key(|held| held.mode)
            }
        };
        held.map(|held| held.mode)
    }

    pub(crate) fn remove_owner(&mut self, owner: LockOwner) -> Option<ReleasedOwners> {
        self.owners.remove_entry(&owner).map(|gone| self.begin_release(vec![gone]))
    }

    /// The kernel may have given the number of an owner to a new open file already. Such an owner stays, and what the
    /// old file has locked becomes a leftover. Returns those owners too.
    pub(crate) fn remove_handle(&mut self, fh: Fh) -> (Option<ReleasedOwners>, Vec<LockOwner>) {
        let is_last = |locks: &OwnerLocks| locks.fhs.len() == 1 || planted(Bug::LateReleaseUnlocks);
        let gone: Vec<_> = self.owners.extract_if(|_, locks| locks.fhs.contains(&fh) && is_last(locks)).collect();
        let mut staying = Vec::new();
        let mut has_leftovers = false;
        for (owner, locks) in &mut self.owners {
            staying.extend(locks.fhs.remove(&fh).then_some(*owner));
            for mark in locks.marks.iter_mut().filter(|_| !planted(Bug::InheritedRange)) {
                let ranges: Vec<_> =
                    mark.held().filter(|held| held.owner == taker(fh)).map(|held| held.range).collect();
                has_leftovers |= !ranges.is_empty();
                ranges.into_iter().for_each(|range| mark.give_up(range));
            }
        }
        ((has_leftovers || !gone.is_empty()).then(|| self.begin_release(gone)), staying)
    }

    fn begin_release(&mut self, gone: Vec<(LockOwner, OwnerLocks)>) -> ReleasedOwners {
        self.releases.running += 1;
        self.releases.begun += 1;
        let waits = gone.iter().flat_map(|(_, locks)| locks.abandoned.union(&locks.inherited).copied()).collect();
        ReleasedOwners { owners: gone.into_iter().map(|(owner, _)| owner).collect(), waits }
    }

    fn remove_if_idle(&mut self, owner: LockOwner) {
        if self.owners.get(&owner).is_some_and(OwnerLocks::is_idle) {
            self.owners.remove(&owner);
        }
    }
}
