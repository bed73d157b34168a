//! Pure: finds programs that read one file after the other, and names the files that come next. Each file that is read
//! in order pays for two fetches, so a walk that ends or turns has cost twice its own requests at most. A directory
//! that is read in no order is fetched once its last reads have cost as much as that would.

use super::directories::Directories;
use super::listing::{Entry, Listing, ORDERS};
use holdfast_common::Ino;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// So many files in order begin a walk.
const CHAIN_MIN: u32 = 3;
const CHAIN_MAX: u32 = MARKED_READS as u32;
/// Files that are fetched ahead of one walk.
const AHEAD_MAX: u32 = 256;
/// A file continues one of the mount's last so many, which is at most `BACK_MAX` entries before it.
const RECENT_READS: u64 = 64;
const BACK_MAX: usize = 16;
/// A walk goes on in another directory within so many reads of the mount, and this time.
const CROSSES_READS: u64 = 8;
const CROSSES_WITHIN: Duration = Duration::from_secs(1);
/// A file is not prefetched again for so many reads of the mount.
const MARKED_READS: u64 = 4096;
/// Entries that one look ahead passes.
const STEPS_MAX: usize = 2048;
/// A directory that is not listed yet counts as so many files.
const UNLISTED_FILES: u32 = 8;
/// Beyond its directory, a walk gets a quarter of the bytes that it has read, or so many.
const BEYOND_BYTES_MIN: u64 = 2 << 20;
/// What a fetch of a few bytes brings.
const FETCH_BYTES_MIN: u64 = 64 << 10;
/// So much of each file is fetched for a reader in no order.
const FIRST_BYTES: u64 = 4 << 20;
/// Most bytes of one file. The rest follows when it is read.
const HEAD_BYTES_MAX: u64 = 32 << 20;

/// The files that were read in one order, up to some file.
#[derive(Clone, Copy, Debug, Default)]
struct Chain {
    len: u32,
    /// It passes over files that have another suffix.
    only: Option<u32>,
    /// Files with its suffix that it has passed over before its last one.
    passes: u32,
    /// It has gone from one directory to another.
    has_crossed: bool,
    /// The most bytes that were read of one of its last files.
    reach: u64,
    /// The bytes that were read of all.
    bytes: u64,
    /// The file before was read whole.
    is_whole: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Read {
    tick: u64,
    chains: [Chain; ORDERS],
    bytes: u64,
    is_whole: bool,
}

/// What to do after a read.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Steps {
    /// Directories, and how many of their entries to list.
    pub list: Vec<(Ino, usize)>,
    /// Files, and how many of their first bytes to fetch.
    pub fetch: Vec<(Ino, u64)>,
}

pub struct Walks {
    /// Bytes ahead of one walk.
    window: u64,
    dirs: Directories,
    /// Counts the files that were begun.
    tick: u64,
    reads: HashMap<Ino, Read>,
    prefetched: HashMap<Ino, u64>,
    /// The longest recent chain of each order, with its tick and time.
    best: [(Chain, u64, Duration); ORDERS],
    /// Files that may be prefetched.
    credit: u32,
    /// The directories of the last `RECENT_READS` files.
    recent: VecDeque<Ino>,
    /// Fetching so many bytes costs as much as waiting for one file.
    pub bytes_a_wait: u64,
}

/// One look ahead.
struct Look {
    order: usize,
    chain: Chain,
    files: u32,
    bytes: u64,
    entries: usize,
    steps: Steps,
}

impl Look {
    fn is_over(&self) -> bool {
        self.files == 0 || self.bytes == 0 || self.entries == 0
    }
}

impl Walks {
    pub fn new(window: u64) -> Walks {
        Walks {
            window,
            dirs: Directories::default(),
            tick: 0,
            reads: Default::default(),
            prefetched: Default::default(),
            best: Default::default(),
            credit: 2 * CHAIN_MIN,
            recent: Default::default(),
            bytes_a_wait: Default::default(),
        }
    }

    /// A program begins to read a file.
    pub(crate) fn on_read(&mut self, dir: Ino, ino: Ino, now: Duration) -> Steps {
        self.tick += 1;
        if self.tick.is_multiple_of(MARKED_READS) {
            let oldest = self.tick - MARKED_READS;
            self.reads.retain(|_, read| read.tick > oldest);
            self.prefetched.retain(|_, tick| *tick > oldest);
        }
        self.reads.insert(ino, Read { tick: self.tick, ..Read::default() });
        self.recent.push_front(dir);
        self.recent.truncate(RECENT_READS as usize);
        let is_walking = (0..ORDERS).any(|order| self.crossing(order, now).len >= 2);
        let list = self.dirs.on_read(dir, ino, is_walking, now);
        let mut steps = self.follow(dir, ino, now);
        steps.list.extend(list.map(|count| (dir, count)));
        steps
    }

    /// A program has read so many bytes of a file, or all. Returns whether the file was in no order with others.
    pub(crate) fn on_progress(&mut self, ino: Ino, bytes: u64, is_whole: bool) -> bool {
        let Some(read) = self.reads.get_mut(&ino) else { return false };
        (read.bytes, read.is_whole) = (bytes, is_whole);
        read.chains.iter().all(|chain| chain.len < 2 + u32::from(chain.passes > 0))
    }

    pub(crate) fn on_listing(&mut self, dir: Ino, listing: Listing, now: Duration) -> Steps {
        let mut all = Steps::default();
        for ino in self.dirs.on_listing(dir, listing, now) {
            let steps = self.follow(dir, ino, now);
            all.list.extend(steps.list);
            all.fetch.extend(steps.fetch);
        }
        all
    }

    fn follow(&mut self, dir: Ino, ino: Ino, now: Duration) -> Steps {
        let Some(listing) = self.dirs.listing(dir) else { return Steps::default() };
        let chains: [Chain; ORDERS] = std::array::from_fn(|order| self.chain(&listing, ino, order, now));
        self.reads.entry(ino).and_modify(|read| read.chains = chains);
        for (order, chain) in chains.into_iter().enumerate() {
            if chain.len >= self.crossing(order, now).len {
                self.best[order] = (chain, self.tick, now);
            }
        }
        let order = (0..ORDERS).rev().max_by_key(|order| chains[*order].len).unwrap_or_default();
        let chain = chains[order];
        let Some(place) = listing.place(ino, order).filter(|_| chain.len >= CHAIN_MIN) else {
            return Steps { fetch: self.rest_if_paid(dir, &listing, ino).unwrap_or_default(), list: Vec::new() };
        };
        self.credit = (self.credit + 2).min(AHEAD_MAX);
        let files = (2 * chain.len).min(AHEAD_MAX);
        let mut look = Look { order, chain, files, bytes: self.window, entries: STEPS_MAX, steps: Steps::default() };
        self.look_at_files(&listing, place + 1, &mut look);
        if chain.has_crossed {
            // The end of the walk may be the end of any directory.
            look.files = look.files.saturating_sub(files / 2);
            look.bytes = look.bytes.min((chain.bytes / 4).max(BEYOND_BYTES_MIN));
            self.look_beyond(dir, listing, place, now, &mut look);
        }
        look.steps
    }

    /// The other files of a directory that are like this one, if its recent reads have paid for all of them.
    fn rest_if_paid(&mut self, dir: Ino, listing: &Listing, ino: Ino) -> Option<Vec<(Ino, u64)>> {
        let reads = self.recent.iter().filter(|recent| **recent == dir).count() as u64;
        let mut paid = (reads > 1 && !listing.is_cut).then_some((reads * self.bytes_a_wait).min(self.window))?;
        let (suffix, mut rest) = (listing.at(0, listing.place(ino, 0)?).suffix, Vec::new());
        for entry in (0..listing.len().min(STEPS_MAX)).map(|place| listing.at(0, place)) {
            let is_known = self.reads.contains_key(&entry.ino) || self.prefetched.contains_key(&entry.ino);
            if let Some(size) = entry.size.filter(|_| entry.suffix == suffix && !is_known) {
                paid = paid.checked_sub(size.clamp(FETCH_BYTES_MIN, FIRST_BYTES))?;
                rest.push((entry.ino, size.min(FIRST_BYTES)));
            }
        }
        rest.truncate(AHEAD_MAX as usize);
        self.prefetched.extend(rest.iter().map(|(ino, _)| (*ino, self.tick)));
        Some(rest)
    }

    /// The chain that a file at the beginning of a directory would continue.
    fn crossing(&self, order: usize, now: Duration) -> Chain {
        let (chain, tick, at) = self.best[order];
        if self.tick <= tick + CROSSES_READS && now <= at + CROSSES_WITHIN { chain } else { Chain::default() }
    }

    fn chain(&self, listing: &Listing, ino: Ino, order: usize, now: Duration) -> Chain {
        let alone = Chain { len: 1, ..Chain::default() };
        let Some(place) = listing.place(ino, order) else { return alone };
        let suffix = listing.at(order, place).suffix;
        let crossed = |skipped: u32| match self.crossing(order, now) {
            from if from.len >= 2 && skipped == 0 => {
                Chain { len: (from.len + 1).min(CHAIN_MAX), has_crossed: true, ..from }
            }
            _ => alone,
        };
        let (mut alike, mut others, mut has_dirs) = (0, 0, false);
        for entry in (place.saturating_sub(BACK_MAX)..place).rev().map(|place| listing.at(order, place)) {
            match self.reads.get(&entry.ino) {
                Some(before) if before.tick + RECENT_READS >= self.tick => {
                    let (chain, is_alike) = (before.chains[order], entry.suffix == suffix);
                    let skipped = if is_alike { alike } else { alike + others };
                    // Workers that overtake each other skip a file now and then. That makes no stride of a long walk.
                    let passes = if chain.len >= CHAIN_MIN + 2 * skipped { chain.passes } else { skipped };
                    let len = (chain.len.max(1) + 1)
                        .saturating_sub(if skipped == chain.passes { 0 } else { 2 * skipped })
                        .clamp(1, CHAIN_MAX);
                    let only = (is_alike && (others > 0 || chain.only.is_some())).then_some(suffix);
                    let bytes = chain.bytes.saturating_add(before.bytes);
                    let reach = before.bytes.max(chain.reach / 16 * 15);
                    return Chain { len, only, passes, reach, bytes, is_whole: before.is_whole, ..chain };
                }
                // The walk is back from a subdirectory.
                Some(_) if has_dirs => return crossed(alike),
                _ if entry.size.is_none() => has_dirs = true,
                _ if entry.suffix == suffix => alike += 1,
                _ => others += 1,
            }
        }
        let passes_others = self.crossing(order, now).only == Some(suffix);
        if place <= BACK_MAX { crossed(if passes_others { alike } else { alike + others }) } else { alone }
    }

    fn look_at_files(&mut self, listing: &Listing, from: usize, look: &mut Look) {
        // Earlier reads belong to an earlier pass.
        let since = u64::from(look.chain.len).max(RECENT_READS);
        let mut to_pass = look.chain.passes;
        for place in from..listing.len() {
            if look.is_over() {
                return;
            }
            look.entries -= 1;
            let Entry { ino, size: Some(size), suffix } = listing.at(look.order, place) else { continue };
            let is_read = self.reads.get(&ino).is_some_and(|read| read.tick + since > self.tick);
            if look.chain.only.is_some_and(|only| only != suffix) {
                continue;
            }
            let is_passed = to_pass > 0;
            to_pass = to_pass.checked_sub(1).unwrap_or(look.chain.passes);
            if is_read || is_passed {
                continue;
            }
            // A program that reads only the beginning of each file gets no more than that.
            let Chain { reach, is_whole, .. } = look.chain;
            let head = size.min(if is_whole { 4 * reach } else { reach }).clamp(1, HEAD_BYTES_MAX);
            if head > look.bytes && look.bytes < self.window {
                look.bytes = 0;
                return;
            }
            let on_the_way = if is_whole { size } else { head.max(size.min(FETCH_BYTES_MIN)) };
            (look.files, look.bytes) = (look.files - 1, look.bytes.saturating_sub(on_the_way));
            let is_new =
                self.prefetched.get(&ino).is_none_or(|at| self.reads.get(&ino).is_some_and(|read| read.tick > *at));
            if is_new && self.credit > 0 {
                self.credit -= 1;
                self.prefetched.insert(ino, self.tick);
                look.steps.fetch.push((ino, head.min(self.window)));
            }
        }
    }

    /// Goes on in the subdirectories, and then behind the directory in those above it.
    fn look_beyond(&mut self, mut dir: Ino, mut listing: Arc<Listing>, place: usize, now: Duration, look: &mut Look) {
        // Some programs take all files of a directory before its first subdirectory.
        self.look_into_dirs(&listing, (place..listing.len()).chain(0..place), now, look);
        while !look.is_over() && listing.parent != Ino::NONE && !listing.is_cut {
            look.entries -= 1;
            let parent = listing.parent;
            let Some(above) = self.listing_for(parent, look) else { return };
            let Some(place) = above.place(dir, look.order) else { return };
            self.look_at_files(&above, place + 1, look);
            self.look_into_dirs(&above, place + 1..above.len(), now, look);
            (dir, listing) = (parent, above);
        }
    }

    fn look_into_dirs(
        &mut self,
        listing: &Listing,
        places: impl Iterator<Item = usize>,
        now: Duration,
        look: &mut Look,
    ) {
        let mut coming: Vec<Ino> = dirs_of(listing, places, look).collect();
        coming.reverse();
        while !look.is_over()
            && let Some(dir) = coming.pop()
        {
            look.entries -= 1;
            if !self.dirs.was_visited(dir, now)
                && let Some(below) = self.listing_for(dir, look)
            {
                self.look_at_files(&below, 0, look);
                let at = coming.len();
                coming.extend(dirs_of(&below, 0..below.len(), look));
                coming[at..].reverse();
            }
        }
    }

    fn listing_for(&mut self, dir: Ino, look: &mut Look) -> Option<Arc<Listing>> {
        let listing = self.dirs.listing(dir);
        if listing.is_none() {
            look.files = look.files.saturating_sub(UNLISTED_FILES);
            look.steps.list.extend(self.dirs.ask(dir).map(|count| (dir, count)));
        }
        listing
    }
}

/// The subdirectories among some entries, as far as a look can come.
fn dirs_of(listing: &Listing, places: impl Iterator<Item = usize>, look: &Look) -> impl Iterator<Item = Ino> {
    let (order, count) = (look.order, if look.is_over() { 0 } else { look.entries });
    let entries = places.take(count).map(move |place| listing.at(order, place));
    entries.filter(|entry| entry.size.is_none()).map(|entry| entry.ino)
}
