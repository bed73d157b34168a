//! Read-ahead: tells the planner of each read, and begins the guesses that it advises. Only immutable blocks are
//! fetched, by their names, so no guess can give an old byte. docs/internals/read-ahead.md has the design.

mod guesser;
mod pattern;
mod planner;
#[cfg(test)]
mod planner_test;
mod runs;
mod usage;
mod waits;

pub use guesser::Guesser;
pub(crate) use planner::{Bounds, Planner};

use crate::chunk_reader::View;
use crate::read_plan::Span;
use crate::{Data, OpenFile};
use holdfast_blocks::codec::sums::PART_BYTES;
use holdfast_blocks::read::Manner;
use holdfast_daemon::task;
use holdfast_meta::MetaApi;
use planner::File;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How long a store takes for a block, until that is measured: as a cloud's does.
const FETCH_TIME: Duration = Duration::from_millis(60);

/// A block that comes faster is not worth several requests.
const HURRY_FROM: Duration = Duration::from_millis(20);

/// Fewer single pages are the gaps that the read-ahead of the kernel leaves.
const LONE_PAGES_MIN: u64 = 8;

/// A shorter read has not waited for a store.
const WAIT_MIN: Duration = Duration::from_millis(2);

/// How far one handle has come with its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The directory of the file. 0: it has names in several.
    pub dir: u64,
    /// This is its first read, and begins the file.
    pub begins: bool,
    /// What it has read, with this read. None: it had read as much as the file has.
    pub bytes: Option<u64>,
    pub is_whole: bool,
}

impl OpenFile {
    /// From now on, the reads of this handle bring no other files.
    pub(crate) fn stop_counting(&self, size: u64) {
        self.read_bytes.fetch_max(size, Relaxed);
    }
}

impl<M: MetaApi> Data<M> {
    pub fn guesser(&self) -> &std::sync::Arc<Guesser<M>> {
        &self.guesser
    }

    /// Counts a read of a handle.
    pub fn count_read(&self, file: &OpenFile, offset: u64, len: u32) -> Reading {
        let size = self.size(file);
        let len = size.saturating_sub(offset).min(len.into());
        let before = file.read_bytes.fetch_add(len, Relaxed);
        let (begins, bytes) =
            (before == 0 && offset == 0 && len > 0, (before < size).then_some(size.min(before + len)));
        Reading { dir: file.dir, begins, bytes, is_whole: before + len >= size }
    }

    /// The kernel fills a single page. `is_fault` may block, so it is asked in the background, and ever more seldom.
    pub fn count_lone_page(&self, file: &OpenFile, is_fault: impl FnOnce() -> bool + Send + 'static) {
        let (count, ino) = (file.lone_pages_count.fetch_add(1, Relaxed), file.ino);
        if count >= LONE_PAGES_MIN
            && count.is_power_of_two()
            && self.size(file) > pattern::WINDOW_BYTES_MIN
            && let Some(data) = self.me.upgrade()
        {
            task::spawn_blocking(move || is_fault().then(|| data.planner.lock().on_lone_fault(ino)));
        }
    }

    /// Begins the guesses that follow from a read. Returns how the read itself fetches.
    pub(crate) fn read_ahead(&self, file: &OpenFile, plan: &[Span], read: Range<u64>, size: u64) -> Manner {
        // Most files are small, and leave nothing to guess.
        if read.start == 0 && read.end >= size {
            return Manner::Whole;
        }
        let (ino, version) = (file.ino, file.inode.state.lock().own_since);
        let fetch_time = self.blocks.store.read_time(self.config.block_bytes.into());
        let (about, outcome) = (File { ino, dir: file.dir, size, version }, self.guesser.guesses.outcome(ino));
        let advice = {
            let mut planner = self.planner.lock();
            planner.learn(outcome);
            planner.on_read(about, read.clone(), self.began.elapsed(), fetch_time.unwrap_or(FETCH_TIME))
        };
        plan.iter().filter_map(|span| span.block_within(&advice.spent)).for_each(|id| self.blocks.cache.retire(id));
        if let Some(Range { start, end }) = advice.urgent.filter(|_| fetch_time.is_some_and(|time| time > HURRY_FROM)) {
            let known = self.plan_now(ino, &file.inode.state.lock(), start..end, View::Dirty);
            self.guesser.hurry(ino, known.as_ref().map_or(plan, |(spans, _)| spans));
        }
        for range in advice.guesses {
            let is_backward = range.end <= read.start;
            let known = self.plan_now(ino, &file.inode.state.lock(), range.clone(), View::Dirty);
            if let Ok((spans, _)) = known {
                self.guess(ino, spans, advice.manner, is_backward);
            } else if let Some(data) = self.me.upgrade() {
                let inode = file.inode.clone();
                self.guesser.spawn(async move {
                    let Ok((spans, _)) = data.plan(&inode, range, View::Dirty).await else { return };
                    data.guess(ino, spans, advice.manner, is_backward);
                });
            }
        }
        advice.manner
    }

    /// Tells the planner how long a read has taken. What it has waited behind others does not count.
    pub(crate) fn count_wait(&self, ino: u64, read: &Range<u64>, took: Duration) {
        if took >= WAIT_MIN {
            let most = self.blocks.store.read_time(self.config.block_bytes.into()).unwrap_or(FETCH_TIME);
            self.planner.lock().on_wait(ino, read, took.min(most).min(2 * FETCH_TIME));
        }
    }

    /// The bytes that are worth as much as one wait for the store, by the shortest reads that it has served. None
    /// are while prefetched bytes stay unused.
    pub fn bytes_a_wait(&self) -> u64 {
        if self.planner.lock().is_sparing() {
            return 0;
        }
        let lengths = std::iter::successors(Some(PART_BYTES), |len| (*len < self.config.block_bytes).then(|| 2 * len));
        let wait = lengths.into_iter().find_map(|len| self.blocks.store.read_time(len.into()));
        waits::worth(wait.unwrap_or_default().min(2 * FETCH_TIME))
    }

    fn guess(&self, ino: u64, mut spans: Vec<Span>, manner: Manner, is_backward: bool) {
        if is_backward {
            spans.reverse();
        }
        if let (Some(first), Some(last)) = (self.guesser.begin_spans(ino, &spans, manner), spans.last()) {
            let (first, last) = (&first.range, &last.range);
            self.planner.lock().refused(ino, &(first.start.min(last.start)..first.end.max(last.end)));
        }
    }
}
