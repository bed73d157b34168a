//! Returns the leases of evicted directories, so that they cost writers and the leader nothing. The leader never
//! recalls a returned lease. So a directory is evicted first, and no reply to an earlier query is cached afterwards.

use super::{Dir, Leases, State};
use holdfast_proto::prefetch::{ENTRY_BYTES, LIST_MAX};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

/// One prefetch fills at most one part in so many of the cache.
const PREFETCH_DIVISOR: usize = 16;
/// A prefetched directory that nobody has used is returned after this time.
const UNUSED_FOR: Duration = Duration::from_secs(20);
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// Leases that one frame returns. The bound keeps frames small.
const RETURNS_MAX: usize = 16_384;
/// Prefetch backs off after it has made a writer wait. The backoff doubles, unless the last one ended `BACKOFF_MAX`
/// ago.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(64);
/// The kernel may have names of a forgotten directory for so long, and a recall must still wait for them.
const KERNEL_KEEPS: Duration = Duration::from_millis(200);

/// Counts the returns. Take it before a query is queued.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Era(u64);

/// The leases to return, and the backoff of prefetching.
#[derive(Debug)]
pub(super) struct Returns {
    pub era: Era,
    /// Directories that are evicted, but still leased as far as the leader knows.
    due: BTreeSet<u64>,
    /// The same for those of which the kernel may cache names until the given time.
    in_kernel: BTreeMap<u64, Instant>,
    /// Nothing is returned before this time, because the kernel may still cache names.
    not_before: Instant,
    /// When the cache was last searched for idle directories.
    swept: Instant,
    /// The length of the last backoff.
    backoff: Duration,
    backoff_until: Instant,
    /// Prefetched directories that were recalled before their first use. Later prefetches exclude them.
    unwanted: VecDeque<u64>,
}

impl Returns {
    pub fn new(now: Instant) -> Returns {
        Returns {
            era: Era::default(),
            due: BTreeSet::new(),
            in_kernel: BTreeMap::new(),
            not_before: now,
            swept: now,
            backoff: Duration::ZERO,
            backoff_until: now,
            unwanted: VecDeque::new(),
        }
    }

    pub fn add(&mut self, dir: u64) {
        self.due.insert(dir);
    }

    pub fn unwanted(&self) -> Vec<u64> {
        self.unwanted.iter().copied().collect()
    }

    /// The cache has forgotten directories that were in use.
    pub fn wait_for_kernel(&mut self, now: Instant) {
        self.not_before = now + KERNEL_KEEPS;
    }
}

impl Dir {
    pub(super) fn is_unused(&self) -> bool {
        self.used.get().is_none()
    }
}

impl Leases {
    /// The directories to return with the next frame. No query may be sent between this call and that frame.
    pub fn take_returned(&self) -> Vec<u64> {
        let state = &mut *self.lock();
        if state.now < state.returns.not_before {
            return Vec::new();
        }
        let pause = if state.is_short_of_leases() { KERNEL_KEEPS / 2 } else { SWEEP_EVERY };
        // A return would invalidate the prefetches in flight.
        if state.planner.is_idle() && state.now >= state.returns.swept + pause {
            state.sweep();
        }
        if !state.planner.is_idle() && state.now >= state.returns.backoff_until {
            return Vec::new();
        }
        let Returns { due, in_kernel, .. } = &mut state.returns;
        let is_forgotten = |dir: &u64| !state.dirs.contains_key(dir) && !in_kernel.contains_key(dir);
        let returned: Vec<u64> =
            std::iter::from_fn(|| due.pop_first()).filter(is_forgotten).take(RETURNS_MAX).collect();
        state.returns.era.0 += u64::from(!returned.is_empty());
        returned
    }

    pub(crate) fn has_returns(&self) -> bool {
        !self.lock().returns.due.is_empty()
    }

    pub(crate) fn era(&self) -> Era {
        self.lock().returns.era
    }
}

impl State {
    /// The largest budget for a new prefetch.
    pub(super) fn prefetch_budget_max(&self) -> usize {
        if !self.accepts_prefetches() || self.is_short_of_leases() {
            return 0;
        }
        self.budget.files_max() / PREFETCH_DIVISOR * ENTRY_BYTES
    }

    pub(super) fn accepts_prefetches(&self) -> bool {
        self.now >= self.returns.backoff_until
    }

    fn is_short_of_leases(&self) -> bool {
        self.dirs.len() + self.returns.due.len() + self.returns.in_kernel.len() > self.budget.leases_max / 8 * 7
    }

    /// Call it before recalled directories are invalidated. A writer that has waited for one unused prefetched
    /// directory would wait for its neighbours next, so all unused ones are returned with the confirmation.
    pub(super) fn yield_to_writer(&mut self, recalled: &[u64]) {
        let mut unused = recalled.iter().filter(|dir| self.dirs.get(dir).is_some_and(Dir::is_unused)).peekable();
        if unused.peek().is_none() {
            return;
        }
        let Returns { unwanted, backoff, backoff_until, .. } = &mut self.returns;
        unwanted.extend(unused);
        unwanted.drain(..unwanted.len().saturating_sub(LIST_MAX));
        *backoff = if self.now < *backoff_until + BACKOFF_MAX {
            (2 * *backoff).clamp(BACKOFF_MIN, BACKOFF_MAX)
        } else {
            BACKOFF_MIN
        };
        *backoff_until = self.now + *backoff;
        self.evict_all(Dir::is_unused);
    }

    fn sweep(&mut self) {
        let now = self.now;
        let Returns { due, in_kernel, swept, .. } = &mut self.returns;
        *swept = now;
        due.extend(in_kernel.iter().filter(|(_, until)| now >= **until).map(|(dir, _)| *dir));
        in_kernel.retain(|_, until| now < *until);
        self.evict_all(|dir| dir.is_unused() && dir.prefetched_at.is_some_and(|at| now >= at + UNUSED_FOR));
    }

    pub(super) fn evict_all(&mut self, is_evicted: impl Fn(&Dir) -> bool) {
        let gone: Vec<_> = self.dirs.iter().filter(|(_, dir)| is_evicted(dir)).map(|(ino, _)| *ino).collect();
        gone.into_iter().for_each(|ino| self.evict(ino));
    }

    /// Forgets a directory, and queues its lease for the return.
    pub(super) fn evict(&mut self, ino: u64) {
        let Some(dir) = self.dirs.get(&ino) else { return };
        if let Some(used) = dir.used.get() {
            self.returns.in_kernel.insert(ino, used + KERNEL_KEEPS);
        } else {
            self.returns.add(ino);
        }
        self.invalidate_dir(ino);
    }
}
