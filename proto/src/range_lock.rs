//! Pure: the byte range locks of one file: taking, changing and releasing them, and which ones conflict. The rules are
//! those of fcntl(2): ranges of one owner never overlap, neighbours with the same mode are merged, and a new lock
//! replaces what its owner held there. flock(2) uses one range for the whole file.

use crate::limits::LOCK_LAST_BYTE;
use crate::pb;
use std::collections::BTreeMap;

/// Bytes `first` to `last`, inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Range {
    pub first: u64,
    pub last: u64,
}

impl Range {
    pub const ALL: Range = Range { first: 0, last: LOCK_LAST_BYTE };

    /// None if the range is empty or beyond the largest file.
    pub fn new(first: u64, last: u64) -> Option<Range> {
        (first <= last && last <= LOCK_LAST_BYTE).then_some(Range { first, last })
    }

    pub fn from_wire(range: &pb::LockRange) -> Option<Range> {
        Range::new(range.first, range.last)
    }

    pub fn to_wire(self) -> pb::LockRange {
        pb::LockRange { first: self.first, last: self.last }
    }

    pub fn overlaps(&self, other: &Range) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// Whether the two ranges overlap or adjoin.
    fn touches(&self, other: &Range) -> bool {
        // `last` is at most LOCK_LAST_BYTE, so adding 1 cannot overflow.
        self.first <= other.last + 1 && other.first <= self.last + 1
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    Shared,
    Exclusive,
}

impl Mode {
    /// None: it is no mode in which a lock is held.
    pub fn from_wire(mode: pb::LockMode) -> Option<Mode> {
        match mode {
            pb::LockMode::Shared => Some(Mode::Shared),
            pb::LockMode::Exclusive => Some(Mode::Exclusive),
            pb::LockMode::Unlock | pb::LockMode::Unspecified => None,
        }
    }

    pub fn to_wire(self) -> pb::LockMode {
        match self {
            Mode::Shared => pb::LockMode::Shared,
            Mode::Exclusive => pb::LockMode::Exclusive,
        }
    }
}

/// The owner of a lock. The session chooses the number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    pub session: u64,
    pub number: u64,
}

/// One locked range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Held {
    pub range: Range,
    pub owner: Owner,
    pub mode: Mode,
    /// Process that took the lock, as its session numbers processes.
    pub pid: u32,
}

impl Held {
    /// Whether the two locks conflict.
    pub fn excludes(&self, other: &Held) -> bool {
        self.owner != other.owner
            && self.range.overlaps(&other.range)
            && (self.mode == Mode::Exclusive || other.mode == Mode::Exclusive)
    }
}

/// The locks of one kind in one file, in order of their ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeLocks(Vec<Held>);

impl RangeLocks {
    /// Restores locks from what `as_slice` returned. None if they are invalid.
    pub fn from_stored(held: Vec<Held>) -> Option<RangeLocks> {
        let fits = |held: &Held| Range::new(held.range.first, held.range.last).is_some();
        (held.iter().all(fits) && held.is_sorted()).then_some(RangeLocks(held))
    }

    /// The same in one pass for a list from outside. None unless `lock` could have made exactly this list.
    pub fn from_sorted(all: Vec<Held>) -> Option<RangeLocks> {
        let locks = RangeLocks::from_stored(all)?;
        let mut last_of_owner = BTreeMap::new();
        // The first byte behind all locks so far, and behind the exclusive ones.
        let mut end = 0;
        let mut exclusive_end = 0;
        for held in &locks.0 {
            let joins = |own: &Held| {
                own.range.overlaps(&held.range) || (own.mode == held.mode && own.range.touches(&held.range))
            };
            let free_from = if held.mode == Mode::Exclusive { end } else { exclusive_end };
            if last_of_owner.insert(held.owner, held).is_some_and(joins) || held.range.first < free_from {
                return None;
            }
            end = end.max(held.range.last + 1);
            if held.mode == Mode::Exclusive {
                exclusive_end = held.range.last + 1;
            }
        }
        Some(locks)
    }

    pub fn as_slice(&self) -> &[Held] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The locks that conflict with `wanted`.
    pub fn in_the_way<'a>(&'a self, wanted: &'a Held) -> impl Iterator<Item = &'a Held> {
        self.0.iter().take_while(|held| held.range.first <= wanted.range.last).filter(|held| held.excludes(wanted))
    }

    /// Whether the owner of `wanted` holds an exclusive lock in that range.
    pub fn has_exclusive(&self, wanted: &Held) -> bool {
        let excludes = |held: &Held| held.owner == wanted.owner && held.mode == Mode::Exclusive;
        self.0.iter().any(|held| excludes(held) && held.range.overlaps(&wanted.range))
    }

    /// Takes a lock that conflicts with no other. Replaces what its owner held there.
    pub fn lock(&mut self, mut wanted: Held) {
        self.unlock(wanted.owner, wanted.range);
        self.0.retain(|held| {
            let joins = held.owner == wanted.owner && held.mode == wanted.mode && held.range.touches(&wanted.range);
            if joins {
                wanted.range.first = wanted.range.first.min(held.range.first);
                wanted.range.last = wanted.range.last.max(held.range.last);
            }
            !joins
        });
        self.insert(wanted);
    }

    /// Releases whatever the owner holds in a range.
    pub fn unlock(&mut self, owner: Owner, range: Range) {
        let mut rests = Vec::new();
        self.0.retain(|held| {
            let cut = held.owner == owner && held.range.overlaps(&range);
            if cut && held.range.first < range.first {
                rests.push(Held { range: Range { last: range.first - 1, ..held.range }, ..*held });
            }
            if cut && held.range.last > range.last {
                rests.push(Held { range: Range { first: range.last + 1, ..held.range }, ..*held });
            }
            !cut
        });
        rests.into_iter().for_each(|rest| self.insert(rest));
    }

    /// Releases all locks of the owners for which `gone` is true.
    pub fn drop_owners(&mut self, gone: impl Fn(Owner) -> bool) {
        self.0.retain(|held| !gone(held.owner));
    }

    /// The mode in which an owner holds a byte.
    pub fn mode_at(&self, owner: Owner, byte: u64) -> Option<Mode> {
        let covers = |held: &&Held| held.owner == owner && held.range.first <= byte && byte <= held.range.last;
        self.0.iter().find(covers).map(|held| held.mode)
    }

    fn insert(&mut self, held: Held) {
        let at = self.0.partition_point(|other| *other < held);
        self.0.insert(at, held);
    }
}

#[cfg(test)]
#[path = "range_lock_test.rs"]
mod tests;
