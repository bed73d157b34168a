//! Pure: the metadata prefetch policy. Each cache miss adds a byte credit to its directory and the ancestors, in
//! proportion to the round-trip time. So does each hit on prefetched data. After three different accesses to a
//! directory, its credit is spent on the nearest uncached directories (client/meta/src/leases/prefetch.md).

use holdfast_common::lru::Lru;
use holdfast_proto::pb;
use holdfast_proto::prefetch::{BUDGET_MAX, ENTRY_BYTES, LIST_MAX, UNDER_WAY_MAX};
use std::collections::{HashSet, VecDeque};
use std::time::{Duration, Instant};

/// Credit for one microsecond of waiting, bytes. The leader sends several times faster, but all clients share it.
const BYTES_A_MICROSECOND: usize = 8;
/// A smaller prefetch is not worth its query.
const BUDGET_MIN: usize = 16 << 10;
/// One or two paths through a directory say nothing about the rest of it.
const ACCESSES_MIN: usize = 3;
/// Credit expires if none is added for this long.
const CREDIT_LIFETIME: Duration = Duration::from_secs(10);
/// A prefetch names one start directory for this many bytes of its budget, which leaves others for the next prefetch.
const START_BYTES: usize = 8 * ENTRY_BYTES;
/// The leader excludes a changed directory from prefetches for this long.
const LEFT_OUT_FOR: Duration = Duration::from_secs(1);
/// How many directories of its path a query credits.
const LEVELS_MAX: usize = 32;

/// The data that a prefetch brings. Each kind has its own credit, so programs that read no files prefetch no slice
/// lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PrefetchKind {
    Names,
    Pieces,
}

/// How a program has used a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Listing,
    /// A lookup, identified by the readdir cookie of its name.
    Name(u64),
    /// The content of this file, or anything below this subdirectory.
    Into(u64),
}

/// A query of a program, as the planner sees it.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    pub dir: u64,
    pub kind: PrefetchKind,
    pub access: Access,
}

/// The cached directories. Parents and subdirectories may be stale: that wastes a prefetch, but causes no wrong answer.
pub trait Tree {
    fn parent(&self, dir: u64) -> Option<u64>;
    fn subdirs(&self, dir: u64) -> impl Iterator<Item = u64>;
    /// The cookie after which entries are not cached. None: there is nothing to fetch.
    fn missing_after(&self, dir: u64, kind: PrefetchKind) -> Option<u64>;
}

/// The bytes that may be prefetched below one directory.
#[derive(Debug)]
struct Credit {
    bytes: usize,
    /// The first `ACCESSES_MIN` different accesses.
    accesses: Vec<Access>,
    added_at: Instant,
}

/// Decides when to prefetch, and where.
#[derive(Debug, Default)]
pub struct Planner {
    credits: Lru<(u64, PrefetchKind), Credit, 4_096>,
    /// Directories that the leader would exclude until the given time. Queries in them add no credit.
    left_out: Lru<u64, Instant, 4_096>,
    /// The start directories of the prefetches in flight.
    starts_in_flight: HashSet<(u64, PrefetchKind)>,
    /// The number of prefetches in flight.
    in_flight: usize,
}

/// The credit for a wait of this length, bytes.
pub fn credit_for(wait: Duration) -> usize {
    (wait.as_micros() as usize).saturating_mul(BYTES_A_MICROSECOND).min(BUDGET_MAX)
}

impl PrefetchKind {
    pub fn of(ask: &pb::PrefetchQuery) -> PrefetchKind {
        if ask.with_pieces { PrefetchKind::Pieces } else { PrefetchKind::Names }
    }
}

impl Credit {
    fn add(&mut self, access: Access, bytes: usize, now: Instant) {
        if now > self.added_at + CREDIT_LIFETIME {
            self.bytes = 0;
            self.accesses = Vec::new();
        }
        self.bytes = (self.bytes + bytes).min(BUDGET_MAX);
        self.added_at = now;
        if self.accesses.len() < ACCESSES_MIN && !self.accesses.contains(&access) {
            // A path looks a directory up, and then enters it. That is one access.
            self.accesses.pop_if(|last| matches!((*last, access), (Access::Name(_), Access::Into(_))));
            self.accesses.push(access);
        }
    }
}

impl Planner {
    /// Credits a query. Returns the prefetch to send now, of at most `room` bytes. Call `ended` for each prefetch.
    pub fn add_credit(
        &mut self,
        tree: &impl Tree,
        demand: Demand,
        bytes: usize,
        room: usize,
        now: Instant,
    ) -> Option<pb::PrefetchQuery> {
        if self.is_left_out(demand.dir, now) {
            return None;
        }
        let path: Vec<u64> =
            std::iter::successors(Some(demand.dir), |dir| tree.parent(*dir)).take(LEVELS_MAX).collect();
        let mut access = demand.access;
        let mut levels = 0;
        let mut budget = 0;
        for (level, dir) in path.iter().enumerate() {
            let credit =
                self.credits.get_or((*dir, demand.kind), || Credit { bytes: 0, accesses: vec![], added_at: now });
            credit.add(access, bytes, now);
            access = Access::Into(*dir);
            if credit.accesses.len() >= ACCESSES_MIN {
                levels = level + 1;
                budget = credit.bytes.min(room);
            }
        }
        if budget < BUDGET_MIN || self.in_flight >= UNDER_WAY_MAX {
            return None;
        }
        // A search that finds nothing uses the credit too. Otherwise each query in a fully cached tree would search.
        for dir in &path[..levels] {
            if let Some(credit) = self.credits.peek_mut(&(*dir, demand.kind)) {
                credit.bytes = credit.bytes.saturating_sub(budget);
            }
        }
        let ask = self.nearest(tree, &path[..levels], demand.kind, budget, now);
        if ask.starts.is_empty() {
            return None;
        }
        self.starts_in_flight.extend(ask.starts.iter().map(|start| (start.ino, demand.kind)));
        self.in_flight += 1;
        Some(ask)
    }

    /// Searches breadth-first for uncached directories: below the first directory of `path`, then below the next one,
    /// and so on.
    fn nearest(
        &self,
        tree: &impl Tree,
        path: &[u64],
        kind: PrefetchKind,
        budget: usize,
        now: Instant,
    ) -> pb::PrefetchQuery {
        let mut ask = pb::PrefetchQuery {
            budget: budget as u32,
            with_pieces: kind == PrefetchKind::Pieces,
            ..Default::default()
        };
        let starts_max = (budget / START_BYTES).min(LIST_MAX);
        let mut visits_left = budget / ENTRY_BYTES;
        let mut ancestors = path.iter().copied();
        let mut queue = VecDeque::new();
        while ask.starts.len() < starts_max
            && let Some(ino) = queue.pop_front().or_else(|| ancestors.next())
        {
            // The prefetch in flight also covers the directories below its start.
            if self.starts_in_flight.contains(&(ino, kind)) {
                continue;
            }
            if let Some(after) = tree.missing_after(ino, kind).filter(|_| !self.is_left_out(ino, now)) {
                ask.starts.push(pb::PrefetchStart { ino, after });
                let is_known = |dir: &u64| {
                    tree.missing_after(*dir, kind) != Some(0) || self.starts_in_flight.contains(&(*dir, kind))
                };
                ask.known.extend(tree.subdirs(ino).filter(is_known).take(LIST_MAX - ask.known.len()));
            }
            let count = queue.len();
            queue.extend(tree.subdirs(ino).filter(|dir| !path.contains(dir)).take(visits_left));
            visits_left -= queue.len() - count;
        }
        ask
    }

    pub fn ended(&mut self, ask: &pb::PrefetchQuery) {
        for start in &ask.starts {
            self.starts_in_flight.remove(&(start.ino, PrefetchKind::of(ask)));
        }
        self.in_flight -= 1;
    }

    pub fn is_idle(&self) -> bool {
        self.in_flight == 0
    }

    /// The leader has left this directory out, or would because this client changes it.
    pub fn leave_out(&mut self, dir: u64, now: Instant) {
        self.left_out.insert(dir, now + LEFT_OUT_FOR);
    }

    fn is_left_out(&self, dir: u64, now: Instant) -> bool {
        self.left_out.peek(&dir).is_some_and(|until| now < *until)
    }
}
