//! Read-ahead: tells the planner of each read, and begins the prefetches that it advises. Only immutable blocks are
//! fetched, by their names, so no prefetch can give an old byte.
//!
#![doc = include_str!("policy.md")]

mod pattern;
mod planner;
#[cfg(test)]
mod planner_test;
mod runs;
mod usage;
mod waits;

use crate::config::DataConfig;
use crate::fetcher::{Fetcher, View};
use crate::open_file::OpenFile;
use crate::prefetcher::Prefetcher;
use crate::read_plan::Span;
use holdfast_blocks::codec::sums::PART_BYTES;
use holdfast_blocks::read::{Blocks, Manner};
use holdfast_common::Ino;
use holdfast_daemon::process::task;
use parking_lot::Mutex;
use planner::{Bounds, File, Planner};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// How long a store takes for a block, until that is measured: as a cloud's does.
const FETCH_TIME: Duration = Duration::from_millis(60);

/// A block that comes faster is not worth several requests.
const HURRY_FROM: Duration = Duration::from_millis(20);

/// Fewer single pages are the gaps that the read-ahead of the kernel leaves.
const LONE_PAGES_MIN: u64 = 8;

/// A shorter read has not waited for a store.
const WAIT_MIN: Duration = Duration::from_millis(2);

pub struct ReadAhead {
    block_bytes: u32,
    blocks: Arc<Blocks>,
    fetcher: Arc<Fetcher>,
    prefetcher: Arc<Prefetcher>,
    planner: Mutex<Planner>,
    /// The planner counts time from here.
    began: Instant,
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        self.prefetcher.stop();
    }
}

impl ReadAhead {
    pub(crate) fn new(
        config: &DataConfig,
        blocks: Arc<Blocks>,
        fetcher: Arc<Fetcher>,
        prefetcher: Arc<Prefetcher>,
    ) -> Self {
        let bounds = Bounds {
            block_bytes: config.block_bytes.into(),
            cache_bytes: config.cache_bytes_max,
            budget_bytes: config.read_ahead_budget(),
            has_disk: prefetcher.has_disk(),
        };
        let planner = Mutex::new(Planner::new(bounds));
        ReadAhead { block_bytes: config.block_bytes, blocks, fetcher, prefetcher, planner, began: Instant::now() }
    }

    /// The last handle of a file is gone.
    pub(crate) fn closed(&self, ino: Ino) {
        self.planner.lock().closed(ino);
        self.prefetcher.prefetches.closed(ino.get());
    }

    /// The kernel fills a single page. `is_fault` may block, so it is asked in the background, and ever more seldom.
    pub fn count_lone_page(self: &Arc<Self>, file: &OpenFile, is_fault: impl FnOnce() -> bool + Send + 'static) {
        let (count, ino) = (file.lone_pages_count.fetch_add(1, Relaxed), file.ino);
        if count >= LONE_PAGES_MIN && count.is_power_of_two() && file.size() > pattern::WINDOW_BYTES_MIN {
            let this = self.clone();
            task::spawn_blocking(move || is_fault().then(|| this.planner.lock().on_lone_fault(ino)));
        }
    }

    /// Begins the prefetches that follow from a read. Returns how the read itself fetches.
    pub(crate) fn on_read(self: &Arc<Self>, file: &OpenFile, plan: &[Span], read: Range<u64>, size: u64) -> Manner {
        // Most files are small, and leave nothing to prefetch.
        if read.start == 0 && read.end >= size {
            return Manner::Whole;
        }
        let (ino, version) = (file.ino, *file.inode.state.lock().own_versions().start());
        let fetch_time = self.blocks.store.read_time(self.block_bytes.into());
        let (about, outcome) =
            (File { ino, dir: file.dir(), size, version }, self.prefetcher.prefetches.outcome(ino.get()));
        let advice = {
            let mut planner = self.planner.lock();
            planner.learn(outcome);
            planner.on_read(about, read.clone(), self.began.elapsed(), fetch_time.unwrap_or(FETCH_TIME))
        };
        plan.iter().filter_map(|span| span.block_within(&advice.spent)).for_each(|id| self.blocks.cache.retire(id));
        if let Some(Range { start, end }) = advice.urgent.filter(|_| fetch_time.is_some_and(|time| time > HURRY_FROM)) {
            let known = self.fetcher.plan_now(ino, &file.inode.state.lock(), start..end, View::Dirty);
            self.prefetcher.hurry(ino.get(), known.as_ref().map_or(plan, |(spans, _)| spans));
        }
        for range in advice.prefetches {
            let is_backward = range.end <= read.start;
            let known = self.fetcher.plan_now(ino, &file.inode.state.lock(), range.clone(), View::Dirty);
            if let Ok((spans, _)) = known {
                self.prefetch(ino, spans, advice.manner, is_backward);
            } else {
                let (this, inode) = (self.clone(), file.inode.clone());
                self.prefetcher.spawn(async move {
                    let Ok((spans, _)) = this.fetcher.plan_in_place(&inode, range, View::Dirty).await else { return };
                    this.prefetch(ino, spans, advice.manner, is_backward);
                });
            }
        }
        advice.manner
    }

    /// Tells the planner how long a read has taken. What it has waited behind others does not count.
    pub(crate) fn count_wait(&self, ino: Ino, read: &Range<u64>, took: Duration) {
        if took >= WAIT_MIN {
            let most = self.blocks.store.read_time(self.block_bytes.into()).unwrap_or(FETCH_TIME);
            self.planner.lock().on_wait(ino, read, took.min(most).min(2 * FETCH_TIME));
        }
    }

    /// The bytes that are worth as much as one wait for the store, by the shortest reads that it has served. None
    /// are while prefetched bytes stay unused.
    pub fn bytes_a_wait(&self) -> u64 {
        if self.planner.lock().is_sparing() {
            return 0;
        }
        let lengths = std::iter::successors(Some(PART_BYTES), |len| (*len < self.block_bytes).then(|| 2 * len));
        let wait = lengths.into_iter().find_map(|len| self.blocks.store.read_time(len.into()));
        waits::worth(wait.unwrap_or_default().min(2 * FETCH_TIME))
    }

    fn prefetch(&self, ino: Ino, mut spans: Vec<Span>, manner: Manner, is_backward: bool) {
        if is_backward {
            spans.reverse();
        }
        if let (Some(first), Some(last)) = (self.prefetcher.begin_spans(ino.get(), &spans, manner), spans.last()) {
            let (first, last) = (&first.range, &last.range);
            self.planner.lock().refused(ino, &(first.start.min(last.start)..first.end.max(last.end)));
        }
    }
}
