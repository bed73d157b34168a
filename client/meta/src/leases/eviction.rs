//! Keeps the cache within its budget of bytes, and within the leases that the leader allows. It evicts whole
//! directories, a few at a time, and returns their leases.
//!
//! Plain LRU would evict each directory of a tree that is too large just before the next pass needs it. So the
//! directories that came first are protected, until an evicted one is needed again that was used after them.

use super::inodes::FILE_BYTES;
use super::names::NAME_BYTES;
use super::{Dir, Leases, State};
use holdfast_common::lru::Lru;
use holdfast_common::memory;
use std::time::Instant;

/// Overrides the size of the cache, so that tests reach the budget with few files.
const BYTES_VARIABLE: &str = "HOLDFAST_TEST_META_CACHE_BYTES";
/// Memory of an empty directory: its slot in a table that may be half empty, and the first nodes of its trees.
const DIR_BYTES: usize = 2 * size_of::<Dir>() + 512;
/// Shares of the budget. An eviction leaves `KEPT_PERCENT`.
const PROTECTED_PERCENT: usize = 75;
const KEPT_PERCENT: usize = 94;
/// Share of the allowed leases for cached directories. The others are for those that wait for their return.
const LEASES_PERCENT: usize = 75;
/// The allowed leases, until the leader names their number.
const INITIAL_LEASES_MAX: usize = 16_384;
/// Evicted directories that are remembered.
const GHOSTS_MAX: usize = 65_536;

/// An amount of cache.
#[derive(Clone, Copy, Debug, Default)]
struct Size {
    bytes: usize,
    dirs: usize,
}

impl Size {
    fn fits(self, limit: Size) -> bool {
        self.bytes <= limit.bytes && self.dirs <= limit.dirs
    }

    fn percent(self, percent: usize) -> Size {
        Size { bytes: self.bytes / 100 * percent, dirs: self.dirs * percent / 100 }
    }
}

/// The limits of the cache, and its history of evictions.
#[derive(Debug)]
pub(super) struct Budget {
    bytes_max: usize,
    /// The leases that the leader allows.
    pub leases_max: usize,
    /// Evicted directories with their last use. They are not prefetched, or a walk would fetch its own trail again.
    pub ghosts: Lru<u64, Instant>,
    /// A directory whose last use is older is not protected.
    cold_before: Instant,
}

impl Budget {
    pub fn new(now: Instant) -> Budget {
        let of_test = std::env::var(BYTES_VARIABLE).ok().and_then(|text| text.parse().ok());
        Budget {
            bytes_max: of_test.unwrap_or(memory::metadata_cache_bytes()),
            leases_max: INITIAL_LEASES_MAX,
            ghosts: Lru::new(memory::fitted(GHOSTS_MAX)),
            cold_before: now,
        }
    }

    /// About as many files fit, with their names.
    pub fn files_max(&self) -> usize {
        self.bytes_max / (FILE_BYTES + NAME_BYTES)
    }

    /// A directory of this size takes no further entries, so that the cached part of a huge one is not evicted.
    pub fn dir_bytes_max(&self) -> usize {
        self.limit().percent(PROTECTED_PERCENT).bytes
    }

    /// A query in this directory has missed the cache. If it was evicted, a new pass has begun.
    pub fn missed(&mut self, dir: u64) {
        if let Some(used) = self.ghosts.remove(&dir) {
            self.cold_before = self.cold_before.max(used);
            self.ghosts.clear();
        }
    }

    fn limit(&self) -> Size {
        Size { bytes: self.bytes_max, dirs: self.leases_max * LEASES_PERCENT / 100 }
    }
}

impl Dir {
    pub(super) fn bytes(&self) -> usize {
        DIR_BYTES + self.names.bytes() + self.files.len() * FILE_BYTES + self.xattr_bytes
    }
}

impl Leases {
    /// Sets the budget of the cache.
    pub fn set_bytes_max(&self, bytes_max: usize) {
        self.lock().budget.bytes_max = bytes_max;
    }
}

impl State {
    /// Changes a cached directory in a way that may change its size.
    pub(super) fn resize<T>(&mut self, dir: u64, change: impl FnOnce(&mut Dir) -> T) -> Option<T> {
        let dir = self.dirs.get_mut(&dir)?;
        self.bytes -= dir.bytes();
        let result = change(dir);
        self.bytes += dir.bytes();
        Some(result)
    }

    pub(super) fn keep_to_budget(&mut self) {
        let limit = self.budget.limit();
        if self.size().fits(limit) {
            return;
        }
        for ino in self.unprotected() {
            if self.size().fits(limit.percent(KEPT_PERCENT)) {
                break;
            }
            if let Some(used) = self.dirs[&ino].used.get() {
                self.budget.ghosts.insert(ino, used);
            }
            self.evict(ino);
        }
        self.dirs.shrink_to(2 * self.dirs.len());
    }

    fn size(&self) -> Size {
        Size { bytes: self.bytes, dirs: self.dirs.len() }
    }

    /// The directories that may be evicted, the least recently used one first.
    fn unprotected(&self) -> Vec<u64> {
        let limit = self.budget.limit().percent(PROTECTED_PERCENT);
        let mut dirs: Vec<_> = self.dirs.iter().collect();
        dirs.sort_by_cached_key(|(ino, dir)| (dir.cached_at, **ino));
        let mut protected = Size::default();
        dirs.retain(|(_, dir)| {
            let with_it = Size { bytes: protected.bytes + dir.bytes(), dirs: protected.dirs + 1 };
            let is_protected = dir.used.get() >= Some(self.budget.cold_before) && with_it.fits(limit);
            if is_protected {
                protected = with_it;
            }
            !is_protected
        });
        dirs.sort_by_cached_key(|(_, dir)| dir.used.get().or(dir.prefetched_at));
        dirs.into_iter().map(|(ino, _)| *ino).collect()
    }
}
