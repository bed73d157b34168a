//! Pure: the listings of the prefetcher, and when one is worth asking for. A large directory is listed only as far as
//! the reads in it have paid for. A listing may be stale, which makes a prefetch useless and nothing wrong.

use super::listing::Listing;
use holdfast_common::Ino;
use holdfast_common::lru::Lru;
use std::sync::Arc;
use std::time::Duration;

/// Entries of a first listing. Each further one has eight times as many.
const FIRST_ENTRIES: usize = 2048;
const DIR_ENTRIES_MAX: usize = 64 * FIRST_ENTRIES;
/// One read pays for so many entries.
const ENTRIES_A_READ: usize = 1024;
/// Of all listings. An entry takes about 80 bytes, and a directory as much as `DIR_ENTRIES`.
const ENTRIES_MAX: usize = 3 * DIR_ENTRIES_MAX;
const DIR_ENTRIES: usize = 16;
/// A listing that lacks a file is asked for again at this age.
const STALE_AFTER: Duration = Duration::from_secs(5);
/// A walk does not come back to a directory within this time.
const VISITED_FOR: Duration = Duration::from_secs(60);
/// Reads that wait for a listing, and directories above a read that count as visited.
const WAITING_MAX: usize = 8;
const LEVELS_MAX: usize = 8;

#[derive(Default)]
struct Dir {
    listing: Option<Arc<Listing>>,
    is_asked: bool,
    listed_at: Duration,
    visited_at: Option<Duration>,
    /// Files that were read since the last listing: their number, and the last ones.
    reads: usize,
    waiting: Vec<Ino>,
}

#[derive(Default)]
pub struct Directories {
    dirs: Lru<Ino, Dir, ENTRIES_MAX>,
}

impl Directories {
    pub fn listing(&self, dir: Ino) -> Option<Arc<Listing>> {
        self.dirs.peek(&dir)?.listing.clone()
    }

    pub(crate) fn was_visited(&self, dir: Ino, now: Duration) -> bool {
        self.dirs.peek(&dir).and_then(|dir| dir.visited_at).is_some_and(|at| now < at + VISITED_FOR)
    }

    /// Returns how many entries to list now. `is_walking`: a walk may have come from another directory.
    pub(crate) fn on_read(&mut self, ino: Ino, file: Ino, is_walking: bool, now: Duration) -> Option<usize> {
        self.dir(ino);
        let mut above = ino;
        for _ in 0..LEVELS_MAX {
            let Some(dir) = self.dirs.get(&above) else { break };
            dir.visited_at = Some(now);
            above = dir.listing.as_ref().map_or(Ino::NONE, |listing| listing.parent);
        }
        let dir = self.dir(ino);
        if !dir.waiting.contains(&file) {
            dir.reads += 1;
            dir.waiting.drain(..dir.waiting.len().saturating_sub(WAITING_MAX - 1));
            dir.waiting.push(file);
        }
        let count = match &dir.listing {
            None => (dir.reads > 1 || is_walking).then_some(FIRST_ENTRIES),
            Some(old) if dir.reads < old.listed / ENTRIES_A_READ => None,
            Some(old) if old.is_cut => (old.listed < DIR_ENTRIES_MAX).then(|| (8 * old.listed).min(DIR_ENTRIES_MAX)),
            Some(old) => {
                let is_stale = old.place(file, 0).is_none() && now >= dir.listed_at + STALE_AFTER;
                is_stale.then(|| (2 * old.listed).clamp(FIRST_ENTRIES, DIR_ENTRIES_MAX))
            }
        };
        count.filter(|_| !std::mem::replace(&mut dir.is_asked, true))
    }

    /// The same for a directory that a walk is coming to.
    pub fn ask(&mut self, dir: Ino) -> Option<usize> {
        (!std::mem::replace(&mut self.dir(dir).is_asked, true)).then_some(FIRST_ENTRIES)
    }

    /// Returns the last files that were read in the directory meanwhile, oldest first.
    pub(crate) fn on_listing(&mut self, ino: Ino, listing: Listing, now: Duration) -> Vec<Ino> {
        let Dir { visited_at, waiting, .. } = self.dirs.remove(&ino).unwrap_or_default();
        let entries = DIR_ENTRIES + listing.len();
        let dir = Dir { listing: Some(Arc::new(listing)), listed_at: now, visited_at, ..Dir::default() };
        self.dirs.insert_weighed(ino, dir, entries);
        waiting
    }

    fn dir(&mut self, ino: Ino) -> &mut Dir {
        if self.dirs.peek(&ino).is_none() {
            self.dirs.insert_weighed(ino, Dir::default(), DIR_ENTRIES);
        }
        self.dirs.get_or_default(ino)
    }
}
