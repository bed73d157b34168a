//! Pure: decides for all files of a mount what is fetched ahead. It divides the budget among the files that are being
//! read, and lowers the stake when prefetches are wasted.

use super::pattern::{Advice, Pattern, Terms};
use super::usage::Usage;
use holdfast_blocks::read::{Manner, Outcome};
use holdfast_common::Ino;
use holdfast_common::lru::Lru;
use std::ops::Range;
use std::time::Duration;

/// Files that are remembered.
const FILES_MAX: usize = 1024;
/// A file takes a share of the budget for so long after a read.
const ACTIVE_FOR: Duration = Duration::from_secs(3);
const COUNTED_EVERY: Duration = Duration::from_millis(20);
/// Old outcomes count half after so many bytes of new ones.
const OUTCOME_BYTES: u64 = 512 << 20;

#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub block_bytes: u64,
    /// Memory for blocks, with the budget.
    pub cache_bytes: u64,
    /// Memory for prefetches.
    pub budget_bytes: u64,
    /// A block that is evicted from memory need not be fetched from the store again.
    pub has_disk: bool,
}

/// A file at the moment of a read.
#[derive(Clone, Copy, Debug)]
pub struct File {
    pub ino: Ino,
    pub dir: Ino,
    pub size: u64,
    /// Changes when others change the data.
    pub version: u64,
}

#[derive(Debug)]
pub struct Planner {
    bounds: Bounds,
    files: Lru<Ino, (u64, Pattern), FILES_MAX>,
    /// The last file that was loaded.
    loaded: Option<File>,
    /// Files that are streamed, and when they were counted.
    streams: (u64, Duration),
    /// Of the last two files that were closed, as `Pattern::head_bytes`.
    heads: [Option<u64>; 2],
    of_closed: Usage,
    used: u64,
    wasted: u64,
}

impl Planner {
    pub fn new(bounds: Bounds) -> Planner {
        Planner {
            bounds,
            files: Default::default(),
            loaded: Default::default(),
            streams: Default::default(),
            heads: Default::default(),
            of_closed: Usage::default(),
            used: 0,
            wasted: 0,
        }
    }

    /// `fetch_time`: how long the store takes for a block.
    pub fn on_read(&mut self, file: File, read: Range<u64>, now: Duration, fetch_time: Duration) -> Advice {
        let Bounds { block_bytes, cache_bytes, budget_bytes, has_disk } = self.bounds;
        let streams = self.count_streams(now).max(1);
        // The blocks that are being read come first.
        let share = budget_bytes.min(cache_bytes.saturating_sub(2 * streams * block_bytes)) / streams;
        let head_bytes = self.heads[0].zip(self.heads[1]).map(|(older, newer)| older.max(newer));
        let terms = Terms {
            block_bytes,
            share,
            cache_bytes,
            stake: self.stake(),
            fetch_time,
            head_bytes,
            is_sparing: self.is_sparing(),
        };
        let pattern = self.pattern(file, now);
        let was_streaming = pattern.is_streaming;
        let mut advice = pattern.on_read(read, now, terms);
        let (has_begun, is_loaded) = (pattern.is_streaming && !was_streaming, pattern.is_loaded());
        self.streams.0 += u64::from(has_begun);
        if is_loaded {
            self.loaded = Some(file);
        }
        // So many readers would evict each other's blocks before they have read them.
        let is_crowded = !has_disk && streams > 1 && streams * block_bytes > cache_bytes / 3 * 2;
        if (advice.manner == Manner::Whole && is_crowded) || budget_bytes == 0 {
            advice.manner = Manner::Exact;
        }
        // A disk keeps whole blocks best.
        advice.urgent.take_if(|_| has_disk || advice.manner != Manner::Whole);
        advice
    }

    /// A read has waited so long for its bytes.
    pub fn on_wait(&mut self, ino: Ino, read: &Range<u64>, wait: Duration) {
        if let Some((_, pattern)) = self.files.peek_mut(&ino) {
            pattern.on_wait(read, wait, self.bounds.cache_bytes);
        }
    }

    /// A fault of a mapping has asked for a single page.
    pub fn on_lone_fault(&mut self, ino: Ino) {
        if let Some((_, pattern)) = self.files.peek_mut(&ino) {
            pattern.is_paged = true;
        }
    }

    /// Readers of prefetches are named by their inodes.
    pub fn learn(&mut self, outcome: Outcome) {
        self.used += outcome.used_bytes;
        for (bet, wasted) in outcome.lost {
            self.wasted += wasted;
            if let Some((_, pattern)) = self.files.peek_mut(&Ino::new(bet.reader)) {
                pattern.lost(&bet.range, wasted);
            }
        }
        while self.used + self.wasted > 2 * OUTCOME_BYTES {
            (self.used, self.wasted) = (self.used / 2, self.wasted / 2);
        }
    }

    /// A prefetch had no room. A later read may bring it again.
    pub fn refused(&mut self, ino: Ino, range: &Range<u64>) {
        if let Some((_, pattern)) = self.files.peek_mut(&ino) {
            pattern.lost(range, 0);
        }
    }

    /// Its pattern stays: a gateway opens a file anew for each range.
    pub fn closed(&mut self, ino: Ino) {
        if let Some((_, pattern)) = self.files.peek_mut(&ino) {
            (pattern.is_streaming, self.heads) = (false, [self.heads[1], pattern.head_bytes()]);
            if let Some(usage) = pattern.take_usage(self.bounds.block_bytes) {
                self.of_closed.add(usage);
            }
        }
    }

    /// As `Terms::is_sparing`.
    pub fn is_sparing(&self) -> bool {
        self.of_closed.is_wasteful()
    }

    fn stake(&self) -> u64 {
        match self.wasted {
            wasted if wasted <= self.used / 4 => 4,
            wasted if wasted <= self.used => 2,
            _ => 1,
        }
    }

    fn count_streams(&mut self, now: Duration) -> u64 {
        if now >= self.streams.1 + COUNTED_EVERY {
            let is_active = |pattern: &Pattern| pattern.is_streaming && now < pattern.read_at + ACTIVE_FOR;
            self.streams = (self.files.values().filter(|(_, pattern)| is_active(pattern)).count() as u64, now);
        }
        self.streams.0
    }

    fn pattern(&mut self, file: File, now: Duration) -> &mut Pattern {
        if self.files.peek(&file.ino).is_none_or(|(version, _)| *version != file.version) {
            let loaded = self.loaded.filter(|last| last.dir == file.dir).and_then(|last| self.files.peek(&last.ino));
            let loaded = loaded.map(|(_, pattern)| pattern).filter(|loaded| now < loaded.read_at + ACTIVE_FOR);
            self.files.insert(file.ino, (file.version, loaded.map(Pattern::after).unwrap_or_default()));
        }
        let (_, pattern) = self.files.get_or_default(file.ino);
        pattern.size = file.size;
        pattern
    }
}
