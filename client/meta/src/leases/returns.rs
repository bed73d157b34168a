//! Returns the leases of prefetched directories, so that they cost writers and the cache little. The leader never
//! recalls a returned lease. So a directory is evicted first, and no reply to an earlier query is cached afterwards.

use super::{Dir, ENTRIES_MAX, Leases, State};
use holdfast_common::memory;
use holdfast_proto::guess::{ENTRY_BYTES, LIST_MAX};
use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

/// No prefetch starts with more cached directories. The leader grants 16 384 leases.
const DIRS_MAX: usize = 12_288;
/// A prefetched directory that nobody has used is returned after this time.
const UNUSED_FOR: Duration = Duration::from_secs(20);
/// A full cache returns the prefetched directories that were not used for this long.
const IDLE_FOR: Duration = Duration::from_secs(3);
const SWEEP_EVERY: Duration = Duration::from_secs(1);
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
    #[doc(hidden)]
    pub fn take_returned(&self) -> Vec<u64> {
        let state = &mut *self.lock();
        if state.now < state.returns.not_before {
            return Vec::new();
        }
        // A return would invalidate the prefetches in flight.
        if state.planner.is_idle() && state.now >= state.returns.swept + SWEEP_EVERY {
            state.sweep();
        }
        if !state.planner.is_idle() && state.now >= state.returns.backoff_until {
            return Vec::new();
        }
        let due = std::mem::take(&mut state.returns.due);
        let returned: Vec<u64> = due.into_iter().filter(|dir| !state.dirs.contains_key(dir)).collect();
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
    /// The largest budget for a new prefetch. A file takes two entries.
    pub(super) fn prefetch_budget_max(&self) -> usize {
        let entries = (memory::fitted(ENTRIES_MAX) / 4 * 3).saturating_sub(self.entries_count);
        if self.dirs.len() < DIRS_MAX && self.accepts_prefetches() { entries / 2 * ENTRY_BYTES } else { 0 }
    }

    pub(super) fn accepts_prefetches(&self) -> bool {
        self.entries_count < memory::fitted(ENTRIES_MAX) / 8 * 7 && self.now >= self.returns.backoff_until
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
        self.evict_and_return(Dir::is_unused);
    }

    fn sweep(&mut self) {
        let is_full = self.entries_count > memory::fitted(ENTRIES_MAX) / 3 * 2 || self.dirs.len() >= DIRS_MAX;
        let now = self.now;
        self.returns.swept = now;
        let gone = self.evict_and_return(|dir| {
            let idle = dir.prefetched_at.map_or(Duration::ZERO, |at| now.duration_since(dir.used.get().unwrap_or(at)));
            (is_full && idle >= IDLE_FOR) || (dir.is_unused() && idle >= UNUSED_FOR)
        });
        // Or a walk of a large tree would fetch again what it has left behind.
        gone.into_iter().filter(|_| is_full).for_each(|dir| self.planner.postpone(dir, now + UNUSED_FOR));
    }

    /// Evicts the matching directories, and queues their leases for the return. The result lists those that had been
    /// used.
    pub(super) fn evict_and_return(&mut self, is_evicted: impl Fn(&Dir) -> bool) -> Vec<u64> {
        let mut gone: Vec<_> = self.dirs.iter().filter(|(_, dir)| is_evicted(dir)).map(|(ino, _)| *ino).collect();
        self.returns.due.extend(&gone);
        gone.retain(|ino| {
            let was_used = !self.dirs[ino].is_unused();
            self.invalidate_dir(*ino);
            was_used
        });
        gone
    }
}
