//! Pure: the open directories of a mount, the flocks that /proc has shown for them, and their locks in the cluster.
//!
//! Invariant: a request that passes under a flock is covered by the cluster's lock until a later look shows no flock.

use crate::Fh;
use crate::process::flocks::Flocked;
use holdfast_common::Ino;
use holdfast_proto::range_lock::Mode;
use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

/// Programs lock a directory right after its open. Until it is listed or synced, each request causes a look, for this
/// long and for so many requests of the opener.
const NEW_FOR: Duration = Duration::from_secs(1);
const NEW_REQUESTS_MAX: u32 = 8;
/// An open that the mount has answered returns within this time.
const RETURNS_WITHIN: Duration = Duration::from_secs(1);
/// opendir(3) lists its directory within this time. Reads of other threads cause no look meanwhile.
const LISTED_WITHIN: Duration = Duration::from_micros(250);
/// The time between two looks at all open directories is this many times as long as the last one took.
const SURVEY_PAUSE_FACTOR: u32 = 50;
const SURVEY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// A descriptor that so many searches of all processes have not found counts as hidden.
const SEARCHES_MAX: u32 = 3;

/// What a request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Intent {
    Read,
    Change,
}

/// One open of a directory.
#[derive(Debug)]
struct Watch {
    ino: Ino,
    opened: Instant,
    /// A thread that has the directory open, or had it last. 0: unknown.
    thread: u32,
    /// The thread that has opened it, while its open(2) may not have returned. Until then it has no descriptor.
    opener: Option<u32>,
    /// Its descriptors and their flock, as of the last look.
    seen: Flocked,
    /// The number of that look. The results of earlier looks are void.
    look: u64,
    /// Counts the searches since `thread` was found without a descriptor. None: it has one.
    searches: Option<u32>,
    requests_of_opener: u32,
    /// It was listed or synced, which explains the open.
    is_used: bool,
    /// No change has followed its first use.
    is_unchecked: bool,
    /// This open or another one of the directory has had a flock.
    may_lock: bool,
    /// One look has shown a weaker flock. Requests may have passed since, so only a second look counts.
    is_doubtful: bool,
    /// The cluster's lock was not granted in time. Requests fail until the flock ends.
    is_refused: bool,
}

/// The lock of one directory in the cluster.
#[derive(Debug, Default)]
struct Mirror {
    /// Requests may rely on this lock.
    held: Option<Mode>,
    /// All flocks have ended. The lock is released before it is taken again, so that other mounts get their turn.
    has_ended: bool,
    has_task: bool,
}

/// A look at the descriptors of one open directory.
#[derive(Clone, Debug)]
pub(super) struct Look {
    fh: Fh,
    number: u64,
    intent: Intent,
    pub ino: Ino,
    /// None: the thread has no descriptor any more.
    pub thread: Option<u32>,
    /// It has had no descriptor so far. If it has one now, it counts in the place of `thread`.
    pub opener: Option<u32>,
    pub fds: Vec<u32>,
}

/// A flock that the cluster's lock does not cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Uncovered {
    pub fh: Fh,
    pub ino: Ino,
    pub thread: u32,
    pub is_refused: bool,
}

/// The next request to the cluster for a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Take { mode: Mode, thread: u32 },
    Release,
}

#[derive(Debug, Default)]
pub(super) struct Table {
    watches: HashMap<Fh, Watch>,
    /// The watches that a request may have to look at, or to wait for.
    active: HashSet<Fh>,
    /// By inode.
    mirrors: HashMap<Ino, Mirror>,
    looks_count: u64,
    next_survey: Option<Instant>,
}

impl Watch {
    fn is_hidden(&self) -> bool {
        self.opener.is_none() && self.searches.is_some_and(|count| count >= SEARCHES_MAX)
    }

    fn is_new(&self, now: Instant) -> bool {
        !self.is_used && now < self.opened + NEW_FOR && self.requests_of_opener < NEW_REQUESTS_MAX
    }

    fn is_active(&self, now: Instant) -> bool {
        let is_unchecked = self.is_unchecked && now < self.opened + NEW_FOR;
        let may_get_lock = self.is_new(now) || is_unchecked || self.may_lock;
        self.seen.mode.is_some() || (may_get_lock && !self.is_hidden())
    }

    /// `held`: the lock in the cluster.
    fn is_uncovered(&self, held: Option<Mode>) -> bool {
        self.is_refused || self.seen.mode > held
    }

    fn needs_look(&self, held: Option<Mode>, thread: u32, intent: Intent, now: Instant) -> bool {
        let changes = intent == Intent::Change;
        match self.seen.mode {
            _ if self.is_hidden() => false,
            Some(mode) => self.is_doubtful || self.is_uncovered(held) || (mode == Mode::Shared && changes),
            None if self.may_lock => true,
            None if self.is_used => self.is_unchecked && changes,
            None => changes || thread == self.thread || now >= self.opened + LISTED_WITHIN,
        }
    }

    fn begin_look(&self, fh: Fh, number: u64, intent: Intent) -> Look {
        let thread = self.searches.is_none().then_some(self.thread);
        let opener = self.opener.filter(|opener| thread != Some(*opener));
        Look { fh, number, intent, ino: self.ino, thread, opener, fds: self.seen.fds.clone() }
    }
}

impl Table {
    pub fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    /// `thread` is 0 for an open from before a hand-over.
    pub fn open(&mut self, fh: Fh, ino: Ino, thread: u32, now: Instant) {
        let held = self.held(ino);
        let is_inherited = thread == 0;
        let watch = Watch {
            ino,
            opened: now,
            thread,
            opener: (!is_inherited).then_some(thread),
            seen: Flocked { fds: Vec::new(), mode: held.filter(|_| is_inherited) },
            look: 0,
            searches: is_inherited.then_some(0),
            requests_of_opener: 0,
            is_used: false,
            is_unchecked: false,
            may_lock: self.mirrors.contains_key(&ino),
            is_doubtful: false,
            is_refused: false,
        };
        self.watches.insert(fh, watch);
        self.active.insert(fh);
    }

    /// An earlier process of the mount has asked for the lock of a directory. Call it before `open`.
    pub fn inherit(&mut self, ino: Ino, held: Option<Mode>) {
        self.mirrors.insert(ino, Mirror { held, has_ended: held.is_none(), has_task: false });
    }

    pub fn note_use(&mut self, fh: Fh) {
        if let Some(watch) = self.watches.get_mut(&fh).filter(|watch| !watch.is_used) {
            watch.is_used = true;
            watch.is_unchecked = true;
            watch.may_lock = watch.seen.mode.is_some();
            self.active.insert(fh);
        }
    }

    /// True if the directory has a lock in the cluster, or waits for one.
    pub fn close(&mut self, fh: Fh) -> bool {
        self.active.remove(&fh);
        self.watches.remove(&fh).is_some_and(|watch| self.follow(watch.ino))
    }

    /// The looks that a request of `thread` must wait for.
    pub fn looks_for(&mut self, thread: u32, intent: Intent, now: Instant) -> Vec<Look> {
        self.looks_count += 1;
        let mut looks = Vec::new();
        self.active.retain(|fh| {
            let Some(watch) = self.watches.get_mut(fh).filter(|watch| watch.is_active(now)) else { return false };
            let held = self.mirrors.get(&watch.ino).and_then(|mirror| mirror.held);
            if watch.needs_look(held, thread, intent, now) {
                watch.requests_of_opener = watch.requests_of_opener.saturating_add(u32::from(thread == watch.thread));
                looks.push(watch.begin_look(*fh, self.looks_count, intent));
            }
            true
        });
        looks
    }

    /// Looks at all directories that have been open for a while, unless that would take too much of the time.
    pub fn begin_survey(&mut self, now: Instant) -> Vec<Look> {
        if self.next_survey.is_some_and(|next| now < next) {
            return Vec::new();
        }
        let looks = self.looks_at(|watch| watch.searches.is_none() && now >= watch.opened + LISTED_WITHIN);
        self.next_survey = Some(now + if looks.is_empty() { LISTED_WITHIN } else { SURVEY_PAUSE_MAX });
        looks
    }

    pub fn end_survey(&mut self, began: Instant, now: Instant) {
        self.next_survey = Some(now + ((now - began) * SURVEY_PAUSE_FACTOR).min(SURVEY_PAUSE_MAX));
    }

    /// Looks at the flocks that are known, because nothing reports an unlock.
    pub fn looks_at_flocks(&mut self) -> Vec<Look> {
        self.looks_at(|watch| watch.searches.is_none() && watch.seen.mode.is_some())
    }

    /// Looks for the descriptors that their threads have passed on.
    pub fn begin_search(&mut self) -> Vec<Look> {
        let looks = self.looks_at(|watch| watch.searches.is_some() && !watch.is_hidden());
        for look in &looks {
            self.watches.entry(look.fh).and_modify(|watch| watch.searches = watch.searches.map(|count| count + 1));
        }
        looks
    }

    fn looks_at(&mut self, selects: impl Fn(&Watch) -> bool) -> Vec<Look> {
        self.looks_count += 1;
        let selected = self.watches.iter().filter(|(_, watch)| selects(watch));
        selected.map(|(fh, watch)| watch.begin_look(*fh, self.looks_count, Intent::Read)).collect()
    }

    /// /proc does not show the descriptors of the thread.
    pub fn hide(&mut self, look: &Look) {
        if let Some(watch) = self.watches.get_mut(&look.fh) {
            watch.opener = None;
            watch.searches = Some(SEARCHES_MAX);
        }
    }

    /// The opener has had no descriptor at this time. Long after the open, that means that it has passed it on.
    pub fn miss_opener(&mut self, look: &Look, at: Instant) {
        if let Some(watch) = self.watches.get_mut(&look.fh).filter(|watch| at >= watch.opened + RETURNS_WITHIN) {
            watch.opener = None;
        }
    }

    /// Records what a look has shown of a thread. Returns whether a flock has changed.
    pub fn end_look(&mut self, look: &Look, thread: u32, seen: Flocked) -> bool {
        let Some(watch) = self.watches.get_mut(&look.fh).filter(|watch| watch.look <= look.number) else {
            return false;
        };
        if seen.fds.is_empty() {
            watch.searches.get_or_insert(0);
            return false;
        }
        let before = watch.seen.mode;
        watch.thread = thread;
        watch.opener.take_if(|opener| *opener == thread);
        watch.searches = None;
        watch.is_unchecked &= look.intent == Intent::Read;
        watch.seen.fds = seen.fds;
        watch.is_doubtful = seen.mode < before && !watch.is_doubtful;
        if watch.is_doubtful {
            watch.look = self.looks_count + 1;
            return false;
        }
        watch.look = look.number;
        watch.seen.mode = seen.mode;
        watch.is_refused &= seen.mode.is_some();
        if seen.mode == before {
            return false;
        }
        watch.may_lock = true;
        self.active.insert(look.fh);
        if seen.mode.is_some() && !self.mirrors.contains_key(&look.ino) {
            self.add_mirror(look.ino);
        }
        self.follow(look.ino)
    }

    /// Other opens of the directory may be waiting in flock(2), and get their turn without a request.
    fn add_mirror(&mut self, ino: Ino) {
        self.mirrors.insert(ino, Mirror::default());
        for (fh, watch) in self.watches.iter_mut().filter(|(_, watch)| watch.ino == ino && !watch.is_used) {
            watch.may_lock = true;
            self.active.insert(*fh);
        }
    }

    /// Call it after a flock of the directory has changed. False: the directory has no mirror.
    fn follow(&mut self, ino: Ino) -> bool {
        if !self.mirrors.contains_key(&ino) {
            return false;
        }
        if self.wanted(ino).is_none() {
            let mirror = self.mirrors.entry(ino).or_default();
            mirror.held = None;
            mirror.has_ended = true;
        }
        true
    }

    fn held(&self, ino: Ino) -> Option<Mode> {
        self.mirrors.get(&ino)?.held
    }

    /// The strongest flock of a directory, and its thread.
    pub fn wanted(&self, ino: Ino) -> Option<(Mode, u32)> {
        let watches = self.active.iter().filter_map(|fh| self.watches.get(fh));
        let counting = watches.filter(|watch| watch.ino == ino && !watch.is_refused);
        counting.filter_map(|watch| Some((watch.seen.mode?, watch.thread))).max()
    }

    pub fn uncovered(&self) -> Vec<Uncovered> {
        let uncovered = |fh: &Fh| {
            let watch = self.watches.get(fh).filter(|watch| watch.is_uncovered(self.held(watch.ino)))?;
            Some(Uncovered { fh: *fh, ino: watch.ino, thread: watch.thread, is_refused: watch.is_refused })
        };
        self.active.iter().filter_map(uncovered).collect()
    }

    pub fn refuse(&mut self, flock: Uncovered) {
        self.watches.entry(flock.fh).and_modify(|watch| watch.is_refused = watch.seen.mode.is_some());
        self.follow(flock.ino);
    }

    /// The directories that need a task. It calls `next_step` until that gives None.
    pub fn start_tasks(&mut self) -> Vec<Ino> {
        let is_due = |ino: Ino, mirror: &Mirror| mirror.has_ended || self.wanted(ino).map(|it| it.0) != mirror.held;
        let idle = self.mirrors.iter().filter(|(ino, mirror)| !mirror.has_task && is_due(**ino, mirror));
        let inos: Vec<Ino> = idle.map(|(ino, _)| *ino).collect();
        for ino in &inos {
            self.mirrors.entry(*ino).and_modify(|mirror| mirror.has_task = true);
        }
        inos
    }

    pub fn next_step(&mut self, ino: Ino) -> Option<Step> {
        let wanted = self.wanted(ino);
        let mirror = self.mirrors.get_mut(&ino)?;
        if mirror.has_ended || (wanted.is_none() && mirror.held.is_some()) {
            mirror.has_ended = false;
            mirror.held = None;
            return Some(Step::Release);
        }
        match wanted {
            Some((mode, thread)) if mirror.held != Some(mode) => {
                // An upgrade gives the shared lock up first.
                mirror.held = (mirror.held > Some(mode)).then_some(mode);
                return Some(Step::Take { mode, thread });
            }
            Some(_) => mirror.has_task = false,
            None => drop(self.mirrors.remove(&ino)),
        }
        None
    }

    /// Records the result of a `Step::Take`.
    pub fn took(&mut self, ino: Ino, held: Option<Mode>) {
        if let Some(mirror) = self.mirrors.get_mut(&ino).filter(|mirror| !mirror.has_ended) {
            mirror.held = held;
        }
    }
}

#[cfg(test)]
#[path = "table_test.rs"]
mod tests;
