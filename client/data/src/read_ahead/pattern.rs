//! Pure: what was read of one file, through all its handles, and which of its bytes come next. No byte is prefetched
//! twice, and prefetches that stay unread are a debt that makes the next ones smaller.

use super::runs::{LONG_BYTES, Run, Runs, STREAM_BYTES_MIN, Stride};
use super::usage::Usage;
use super::waits::Waits;
use crate::ranges::Ranges;
use holdfast_blocks::read::Manner;
use std::ops::Range;
use std::time::Duration;

/// The window of a slow reader or a near store, bytes.
pub const WINDOW_BYTES_MIN: u64 = 32 << 20;
/// The window has what the reader takes in the time of so many fetches.
const WINDOW_FETCHES: f64 = 4.0;
/// The reader's speed is an average over the time of so many.
const SPEED_FETCHES: f64 = 2.0;
/// Separate ranges that are remembered. With more, a file begins again from none.
const RANGES_MAX: usize = 512;
/// Runs of a stride that are fetched ahead.
const STRIDES_MAX: u64 = 64;
/// A reader loads the file if it has read so many bytes in one piece, and if that is a large share of all that it has
/// read, or `LOADS_SURELY_BYTES`.
const LOADS_BYTES: u64 = 12 << 20;
const LOADS_SURELY_BYTES: u64 = 128 << 20;
/// After a neighbour was loaded, a file is taken for the same until so much of it is read.
const TRUST_BYTES: u64 = 64 << 20;
/// Processes that load a file together leave holes of up to this size for each other.
const HOLE_BYTES_MAX: u64 = 24 << 20;
/// A process that has left so many bytes of holes behind is ahead of the others. After `ALONE_BYTES`, there are none.
const LEADS_BYTES: u64 = 56 << 20;
const ALONE_BYTES: u64 = 8 * LEADS_BYTES;
/// So many bytes may be read twice in one pass, as a header is by each process.
const REPEATED_BYTES_MAX: u64 = 4 << 20;
/// A run that ends within so many bytes is short: whole blocks would be mostly waste.
const SHORT_BYTES: u64 = 3 << 19;
/// Memory holds too little of a shuffled file that is larger than so many of its shares.
const SHUFFLED_SHARES_MAX: u64 = 4;
/// A run of this length from the beginning of a file probably reads all of it. That counts in files of which the
/// window is a small part. The first three requests of the kernel for `cat` add up to this length.
const SCAN_BYTES: u64 = 7 << 18;
const SCAN_FILE_BYTES_MIN: u64 = 8 * WINDOW_BYTES_MIN;
/// A file is judged by those before it until so much of it is read, or so many places.
const PROBATION_BYTES: u64 = 16 << 20;
const PROBATION_PLACES: usize = 8;

/// What the mount allows one file now.
#[derive(Clone, Copy, Debug)]
pub struct Terms {
    pub block_bytes: u64,
    /// The file's part of the budget, bytes.
    pub share: u64,
    /// Memory for all blocks, bytes.
    pub cache_bytes: u64,
    /// Bytes that are prefetched for each byte of evidence.
    pub stake: u64,
    /// How long the store takes for a block.
    pub fetch_time: Duration,
    /// Of the last files, only so many first bytes were read.
    pub head_bytes: Option<u64>,
    /// The last files have left most bytes of their blocks and prefetches unused.
    pub is_sparing: bool,
}

/// What to do about a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advice {
    /// For the read itself, and for the prefetches.
    pub manner: Manner,
    /// The most urgent one first.
    pub prefetches: Vec<Range<u64>>,
    /// The read, and what its reader will wait for next unless that is here.
    pub urgent: Option<Range<u64>>,
    /// Bytes around the read that the cache need not keep.
    pub spent: Range<u64>,
}

#[derive(Debug, Default)]
pub struct Pattern {
    pub size: u64,
    runs: Runs,
    read: Ranges,
    /// The longest range in `read`.
    longest: u64,
    /// Prefetched, and not read yet.
    prefetched: Ranges,
    waits: Waits,
    /// A read has waited since the last advice.
    has_waited: bool,
    /// Bytes that were dropped unread.
    wasted: u64,
    /// Bytes that were read lately: older ones fade.
    recent: f64,
    pub read_at: Duration,
    is_trusted: bool,
    /// It was read since the last `take_usage`.
    has_new_reads: bool,
    /// Bytes of `read` that were read once more.
    repeated: u64,
    /// A second reader is behind the first, and does not share the kernel's pages with it.
    has_follower: bool,
    /// It stays so when the processes that load a file drift apart, and leave gaps for a while.
    has_loader: bool,
    /// It had left many holes before anybody filled one. So that is its own next pass, and no slower process.
    makes_passes: bool,
    /// It has a mapping whose faults bring one page each.
    pub is_paged: bool,
    /// Its reader has no order, and has paid for as much of it as memory holds.
    is_shuffled: bool,
    /// Its last read was followed by whole blocks, and was not the end.
    pub is_streaming: bool,
}

impl Pattern {
    /// For a file that is read after `loaded`, and beside it.
    pub fn after(loaded: &Pattern) -> Pattern {
        Pattern { recent: loaded.recent, read_at: loaded.read_at, is_trusted: true, ..Pattern::default() }
    }

    /// Whether it is large, and nearly all of it was read.
    pub fn is_loaded(&self) -> bool {
        self.size >= TRUST_BYTES && self.is_nearly_read()
    }

    fn is_nearly_read(&self) -> bool {
        self.read.bytes() >= self.size / 8 * 7
    }

    pub fn on_read(&mut self, read: Range<u64>, now: Duration, terms: Terms) -> Advice {
        let solid = self.note(&read, now, terms);
        let is_sparing =
            terms.is_sparing && self.read.bytes() < PROBATION_BYTES && self.read.count() < PROBATION_PLACES;
        let terms = Terms { is_sparing, stake: if is_sparing { 1 } else { terms.stake }, ..terms };
        // A second pass would evict the end of such a file before it gets there.
        let spent = if self.size > terms.cache_bytes && !self.has_follower { solid } else { 0..0 };
        let run = self.runs.add(&read);
        let window = ((self.recent * WINDOW_FETCHES / SPEED_FETCHES) as u64).max(WINDOW_BYTES_MIN);
        let (len, has_waited) = (read.end - read.start, std::mem::take(&mut self.has_waited));
        let loading = self.loading(&run);
        let is_thrifty = self.wasted <= self.read.bytes().max(terms.cache_bytes / 4);
        // Streams side by side begin no further runs.
        self.is_shuffled |= run.bytes == len && self.has_paid_for_memory(terms);
        if self.is_shuffled && is_thrifty {
            let is_long = len >= STREAM_BYTES_MIN;
            let end = ahead_of_shuffled(&run, terms).end.clamp(read.end, read.end + terms.block_bytes).min(self.size);
            let urgent = is_long.then_some(read.start..end);
            let prefetches =
                if has_waited || is_long { self.for_shuffled(&run, has_waited, terms) } else { Vec::new() };
            self.is_streaming = self.read.bytes() < self.size;
            return Advice { manner: Manner::Whole, prefetches, urgent, spent };
        }
        let is_asked = (has_waited || len >= STREAM_BYTES_MIN) && (!self.has_loader || self.makes_passes);
        let paid =
            (is_asked && is_thrifty && !is_sparing).then(|| self.waits.paid(&self.read, &read, self.size)).flatten();
        let (manner, wanted) = if let Some(paid) = paid {
            (Manner::Whole, self.for_any_order(&run, window.max(paid), has_waited, terms))
        } else if let Some(evidence) = loading {
            (Manner::Whole, self.for_loader(&run, window.min(evidence * terms.stake), terms))
        } else if let Some(stride) = run.stride() {
            (Manner::Exact, strides(&run, stride, window.min(terms.share), terms.stake))
        } else if let Some(usual) = self.short_bytes(&run, terms) {
            let rest = run.range.end..run.first + usual;
            (Manner::Exact, Vec::from_iter((len >= STREAM_BYTES_MIN && terms.share > 0).then_some(rest)))
        } else if is_sparing && run.bytes <= SHORT_BYTES {
            (Manner::Exact, Vec::new())
        } else if run.is_stream() || (len >= LONG_BYTES && self.runs.usual_bytes() > 2 * LONG_BYTES) {
            let window = window.min(terms.share / self.runs.streams().max(1));
            (Manner::Whole, vec![beyond(&run, self.earned(&run, window, terms), run.is_backward, terms)])
        } else {
            (if read.start == 0 { Manner::Whole } else { Manner::Sparing }, Vec::new())
        };
        self.is_streaming = manner == Manner::Whole && self.size > terms.block_bytes && self.read.bytes() < self.size;
        Advice { manner, prefetches: self.take_new(wanted), urgent: None, spent }
    }

    /// A read has waited so long for its bytes.
    pub fn on_wait(&mut self, read: &Range<u64>, wait: Duration, cache_bytes: u64) {
        // A stream waits because the line is full, and more bytes would not help it.
        if self.read.bytes_in(&(read.start.saturating_sub(LONG_BYTES)..read.start)) < LONG_BYTES {
            self.waits.add(read.start, wait, cache_bytes);
        }
        self.has_waited = true;
    }

    /// How much was read, if that is a short piece at the beginning of a longer file.
    pub fn head_bytes(&self) -> Option<u64> {
        let bytes = self.read.bytes();
        (bytes <= SHORT_BYTES.min(self.size / 2) && self.read.bytes_in(&(0..bytes)) == bytes).then_some(bytes)
    }

    /// The bytes that were read, and the others in their blocks and in prefetches. Blocks count whole also if only
    /// parts were fetched, or sparing would end by its own success. None: nothing was read since the last call.
    pub fn take_usage(&mut self, block_bytes: u64) -> Option<Usage> {
        let used = self.read.bytes();
        let in_blocks = self.read.bytes_of_blocks(block_bytes);
        let brought = in_blocks.max(used + self.prefetched.bytes()).min(self.size);
        std::mem::take(&mut self.has_new_reads).then_some(Usage { used, unused: brought.saturating_sub(used) })
    }

    /// If the runs or the files before were short, and this run is no longer yet: how long it will probably be.
    fn short_bytes(&self, run: &Run, terms: Terms) -> Option<u64> {
        let of_runs = (run.bytes >= STREAM_BYTES_MIN).then_some(self.runs.lengths_before()[1]);
        let usual = terms.head_bytes.filter(|_| run.range.start == 0).or(of_runs)?;
        (usual <= SHORT_BYTES && run.bytes <= usual + usual / 8).then_some(usual)
    }

    /// A prefetch was not made after all, or was dropped with so many fetched bytes.
    pub fn lost(&mut self, range: &Range<u64>, wasted: u64) {
        self.prefetched.remove(range);
        self.wasted += wasted;
    }

    /// Returns the range of read bytes that has this read.
    fn note(&mut self, read: &Range<u64>, now: Duration, terms: Terms) -> Range<u64> {
        let len = read.end - read.start;
        let fetches = now.saturating_sub(self.read_at).as_secs_f64() / terms.fetch_time.as_secs_f64().max(1e-4);
        (self.recent, self.read_at) = (self.recent * (-fetches / SPEED_FETCHES).exp() + len as f64, now);
        // Bytes that are read again were not kept by the reader. So it may want the others again as well.
        let is_repeated = self.read.bytes_in(read) == len;
        self.repeated += if is_repeated { len } else { 0 };
        let is_next_pass = is_repeated && self.is_nearly_read();
        self.has_follower = !is_next_pass && (self.has_follower || self.repeated > REPEATED_BYTES_MAX);
        let is_again = is_next_pass || self.repeated > (self.read.bytes() / 4).min(REPEATED_BYTES_MAX);
        if is_again || self.read.count().max(self.prefetched.count()) >= RANGES_MAX {
            (self.read, self.prefetched, self.repeated) = Default::default();
            (self.longest, self.wasted, self.runs.have_met, self.has_loader) = (0, 0, false, false);
            self.is_shuffled = false;
        }
        self.has_new_reads = true;
        self.prefetched.remove(read);
        let solid = self.read.insert(read.clone());
        self.longest = self.longest.max(solid.end - solid.start);
        solid
    }

    /// If the reader seems to want all of the file, in any order: how many bytes say so.
    fn loading(&mut self, run: &Run) -> Option<u64> {
        let read = self.read.bytes();
        let is_solid = self.longest >= LOADS_BYTES.max(read / 4).min(LOADS_SURELY_BYTES);
        self.has_loader |= self.runs.have_met && is_solid;
        if self.wasted > read / 2 || (self.has_loader && self.holes(run).0 > ALONE_BYTES) {
            None
        } else if self.is_trusted && (LONG_BYTES / 2..TRUST_BYTES).contains(&read) {
            Some(TRUST_BYTES)
        } else {
            self.has_loader.then_some(read)
        }
    }

    fn holes(&self, run: &Run) -> (u64, u64) {
        self.read.holes(HOLE_BYTES_MAX, run.range.start)
    }

    /// Only if whole blocks are no waste: runs are long, or memory holds a file that is mapped page by page.
    fn has_paid_for_memory(&self, terms: Terms) -> bool {
        let needs_blocks = |usual| match usual > SHORT_BYTES {
            true => self.size <= SHUFFLED_SHARES_MAX * terms.share,
            false => self.is_paged && self.size <= terms.share,
        };
        self.waits.worth_if_shuffled() >= self.size.min(terms.share)
            && self.runs.shuffled_bytes(self.size).is_some_and(needs_blocks)
    }

    /// Each unread block is as likely as any other. So memory is kept full of them, and none replaces another.
    fn for_shuffled(&mut self, run: &Run, has_waited: bool, terms: Terms) -> Vec<Range<u64>> {
        let Terms { block_bytes: block, share, cache_bytes, .. } = terms;
        // Blocks that were read in part are in the cache, beside the budget.
        let memory = (share + share / 6).min(cache_bytes - cache_bytes / 8);
        let unread = [run.range.end..self.size, 0..run.range.start].map(|side| self.read.gaps(side)).concat();
        if has_waited && Ranges::from_iter(unread.clone()).bytes_of_blocks(block) <= memory {
            // All the rest fits, so what was evicted comes back.
            self.prefetched = Ranges::default();
        }
        let next = ahead_of_shuffled(run, terms);
        if has_waited {
            self.prefetched.remove(&next);
        }
        let mut prefetches = self.take_new(vec![next, run.range.start / block * block..run.range.start]);
        let budget = if self.size > share { share - share / 16 } else { share };
        let in_memory = memory.saturating_sub(self.prefetched.bytes_of_blocks(block));
        let mut blocks_count = in_memory.min(budget.saturating_sub(self.prefetched.bytes())) / block;
        let fitting = unread.into_iter().flat_map(|gap| self.prefetched.gaps(gap)).map_while(|gap| {
            let end = gap.end.min((gap.start / block + blocks_count) * block);
            blocks_count -= end.div_ceil(block) - gap.start / block;
            (end > gap.start).then_some(gap.start..end)
        });
        prefetches.extend(self.take_new(fitting.collect()));
        prefetches
    }

    fn for_any_order(&mut self, run: &Run, window: u64, has_waited: bool, terms: Terms) -> Vec<Range<u64>> {
        self.makes_passes |= self.holes(run).0 > LEADS_BYTES;
        // Blocks that were read in part need the memory more than a long window does.
        let after = window.min(terms.share / 3);
        let near = after.min(WINDOW_BYTES_MIN / 2);
        let before = if run.is_backward || self.size <= terms.cache_bytes { after } else { near };
        let wanted = [(near, true), (after, false), (before, true)]
            .map(|(bytes, is_backward)| beyond(run, bytes, is_backward, terms));
        if has_waited {
            // The unread rest of a block may have been evicted. What is still there is not fetched again.
            wanted.iter().for_each(|range| self.prefetched.remove(range));
        }
        wanted.into()
    }

    /// Keeps the processes of a loader together, so that a block is still in the cache when the last one comes.
    fn for_loader(&mut self, run: &Run, window: u64, terms: Terms) -> Vec<Range<u64>> {
        let (before, behind) = self.holes(run);
        if before > LEADS_BYTES {
            return vec![beyond(run, terms.block_bytes / 2, run.is_backward, terms)];
        }
        // Blocks with holes need the memory more than a long window does.
        let window = if before + behind > LEADS_BYTES / 2 { window.min(2 * LEADS_BYTES) } else { window };
        if behind > LEADS_BYTES {
            // What was prefetched for the others may be evicted by now.
            self.prefetched.remove(&beyond(run, window.min(LEADS_BYTES), false, terms));
        }
        around(run, window, terms)
    }

    /// How far to read ahead of a run. Its length earns that, and so does the length of the runs before it.
    fn earned(&self, run: &Run, window: u64, terms: Terms) -> u64 {
        let own = self.prefetched.bytes_in(&beyond(run, window, run.is_backward, terms));
        let debt = (self.prefetched.bytes() - own + self.wasted).saturating_sub(self.read.bytes() / 8);
        // A scan gets its window at once, because each step towards it takes a round trip.
        let is_scan = run.first == 0 && run.bytes >= SCAN_BYTES && self.size >= SCAN_FILE_BYTES_MIN;
        let stake = if is_scan { terms.stake * terms.stake } else { terms.stake };
        let by_length = (run.bytes * stake).saturating_sub(debt).max(run.bytes.min(terms.block_bytes) / 2);
        by_length.max(self.runs.usual_bytes().saturating_sub(run.bytes)).min(window)
    }

    /// What is in the file, and neither read nor prefetched.
    fn take_new(&mut self, wanted: Vec<Range<u64>>) -> Vec<Range<u64>> {
        let mut new = Vec::new();
        for range in wanted.into_iter().filter(|range| range.start < range.end.min(self.size)) {
            let unread = self.read.gaps(range.start..range.end.min(self.size));
            let gaps: Vec<_> = unread.into_iter().flat_map(|gap| self.prefetched.gaps(gap)).collect();
            for gap in gaps {
                self.prefetched.insert(gap.clone());
                new.push(gap);
            }
        }
        new
    }
}

/// About `bytes` before or behind a run. It ends at a multiple of the block size, so most reads add no prefetch.
fn beyond(run: &Run, bytes: u64, is_backward: bool, terms: Terms) -> Range<u64> {
    let block = terms.block_bytes;
    match is_backward {
        _ if bytes == 0 => 0..0,
        true => run.range.start.saturating_sub(bytes) / block * block..run.range.start,
        false => run.range.end..(run.range.end + bytes).next_multiple_of(block),
    }
}

/// Memory is full, so only a run of several blocks gets a window.
fn ahead_of_shuffled(run: &Run, terms: Terms) -> Range<u64> {
    let window = terms.stake * run.bytes.saturating_sub(2 * terms.block_bytes);
    beyond(run, window.min(terms.share / 8).max(terms.block_bytes / 2), run.is_backward, terms)
}

/// Both sides of a run, the nearest bytes first. A loader moves towards the end of the file, whichever way it copies.
fn around(run: &Run, window: u64, terms: Terms) -> Vec<Range<u64>> {
    let after = window.min(terms.share / 3 * 2);
    let before = (after / 2).max(run.bytes.min(after) * u64::from(run.is_backward));
    let next = beyond(run, before.min(WINDOW_BYTES_MIN), run.is_backward, terms);
    vec![next, beyond(run, after, false, terms), beyond(run, before, true, terms)]
}

/// The rest of a run, and the next runs of its stride.
fn strides(run: &Run, stride: Stride, window: u64, stake: u64) -> Vec<Range<u64>> {
    let count = (u64::from(stride.steps - 1) * stake).min(window / stride.len).min(STRIDES_MAX);
    let margin = (2.0 * stride.error) as u64;
    let starts = (1..=count).map(|number| run.first as f64 + number as f64 * stride.step);
    let next = starts.take_while(|start| *start >= 0.0).map(|start| start as u64);
    let rest = run.range.end..(run.first + stride.len).min(run.range.end + window);
    [rest].into_iter().chain(next.map(|start| start.saturating_sub(margin)..start + stride.len + margin)).collect()
}
