//! Gives guessed leases back, so that they cost writers and the cache little. The leader recalls nothing that was
//! returned. So a directory is forgotten first, and no answer to an earlier query is remembered afterwards.

use super::{Dir, ENTRIES_MAX, Leases, State};
use holdfast_common::memory;
use holdfast_proto::guess::{ENTRY_BYTES, LIST_MAX};
use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

/// No guess begins with more cached directories. The leader grants 16 384.
const DIRS_MAX: usize = 12_288;
/// A guess that nobody has used goes back after this time.
const UNUSED_FOR: Duration = Duration::from_secs(20);
/// A full cache returns the guessed directories that were not used for so long.
const IDLE_FOR: Duration = Duration::from_secs(3);
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// Guessing rests after it has made a writer wait. The rest doubles, unless the last one was `REST_MAX` ago.
const REST_MIN: Duration = Duration::from_secs(1);
const REST_MAX: Duration = Duration::from_secs(64);
/// The kernel may have names of a forgotten directory for so long, and a recall must still wait for them.
const KERNEL_KEEPS: Duration = Duration::from_millis(200);

/// Counts the returns. Take it before a query is queued.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Era(u64);

#[derive(Debug)]
pub(super) struct Returns {
    pub era: Era,
    /// Not cached, and leased as far as the leader knows.
    due: BTreeSet<u64>,
    not_before: Instant,
    swept: Instant,
    rest: Duration,
    rests_until: Instant,
    /// Guesses that were recalled before their first use.
    unwanted: VecDeque<u64>,
}

impl Returns {
    pub fn new(now: Instant) -> Returns {
        let (era, due, rest, unwanted) = Default::default();
        Returns { era, due, not_before: now, swept: now, rest, rests_until: now, unwanted }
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
        // A return would void the guesses under way.
        if state.planner.is_idle() && state.now >= state.returns.swept + SWEEP_EVERY {
            state.sweep();
        }
        if !state.planner.is_idle() && state.now >= state.returns.rests_until {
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
    /// The largest budget for a new guess. A file takes two entries.
    pub(super) fn room_for_guesses(&self) -> usize {
        let entries = (memory::fitted(ENTRIES_MAX) / 4 * 3).saturating_sub(self.entries_count);
        if self.dirs.len() < DIRS_MAX && self.takes_guesses() { entries / 2 * ENTRY_BYTES } else { 0 }
    }

    pub(super) fn takes_guesses(&self) -> bool {
        self.entries_count < memory::fitted(ENTRIES_MAX) / 8 * 7 && self.now >= self.returns.rests_until
    }

    /// Call it before recalled directories are forgotten. A writer that has waited for one unused guess would wait for
    /// its neighbours next, so all go back with the confirmation.
    pub(super) fn yield_to_writer(&mut self, recalled: &[u64]) {
        let mut unused = recalled.iter().filter(|dir| self.dirs.get(dir).is_some_and(Dir::is_unused)).peekable();
        if unused.peek().is_none() {
            return;
        }
        let Returns { unwanted, rest, rests_until, .. } = &mut self.returns;
        unwanted.extend(unused);
        unwanted.drain(..unwanted.len().saturating_sub(LIST_MAX));
        *rest = if self.now < *rests_until + REST_MAX { (2 * *rest).clamp(REST_MIN, REST_MAX) } else { REST_MIN };
        *rests_until = self.now + *rest;
        self.give_back(Dir::is_unused);
    }

    fn sweep(&mut self) {
        let is_full = self.entries_count > memory::fitted(ENTRIES_MAX) / 3 * 2 || self.dirs.len() >= DIRS_MAX;
        let now = self.now;
        self.returns.swept = now;
        let gone = self.give_back(|dir| {
            let idle = dir.guessed.map_or(Duration::ZERO, |at| now.duration_since(dir.used.get().unwrap_or(at)));
            (is_full && idle >= IDLE_FOR) || (dir.is_unused() && idle >= UNUSED_FOR)
        });
        // Or a walk of a large tree would fetch again what it has left behind.
        gone.into_iter().filter(|_| is_full).for_each(|dir| self.planner.postpone(dir, now + UNUSED_FOR));
    }

    /// Returns those of the directories that were used.
    pub(super) fn give_back(&mut self, goes: impl Fn(&Dir) -> bool) -> Vec<u64> {
        let mut gone: Vec<_> = self.dirs.iter().filter(|(_, dir)| goes(dir)).map(|(ino, _)| *ino).collect();
        self.returns.due.extend(&gone);
        gone.retain(|ino| {
            let was_used = !self.dirs[ino].is_unused();
            self.forget_dir(*ino);
            was_used
        });
        gone
    }
}
