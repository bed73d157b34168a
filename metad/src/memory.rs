//! How a node divides the memory that `memory-mib` gives it. docs/operate/sizing.md has the sum.

use crate::store::durable::DurableOptions;
use std::ops::RangeInclusive;

pub(crate) const MEMORY_MIB: u64 = 2048;
pub(crate) const MEMORY_MIB_RANGE: RangeInclusive<u64> = 256..=1 << 24;
/// What the node needs at any setting: the program, the newest log entries, buffers of connections and files.
const FIXED_BYTES: u64 = 128 << 20;
/// A restart applies a whole memtable's log entries again, so more memory does not make it larger.
const DRAIN_BYTES_MAX: usize = 64 << 20;

/// A directory that one client holds.
const LEASE_BYTES: usize = 128;
/// A connection with TLS, its stream and its session.
const CONNECTION_BYTES: usize = 68 << 10;
/// A file that one client follows.
const FOLLOWED_BYTES: usize = 64;

/// The default of `memory-mib` under a limit of the cgroup or the machine. A quarter is left for the parts that grow
/// beyond the setting, and for the page cache.
pub(crate) fn default_mib(limit_bytes: u64) -> u64 {
    ((limit_bytes >> 20) * 3 / 4).clamp(*MEMORY_MIB_RANGE.start(), MEMORY_MIB)
}

/// glibc gives each thread an arena, and what is freed in one serves no other. The image's cache is filled by one
/// thread after the other, so it would be held many times. jemalloc, which packages have, gives such memory back.
pub(crate) fn share_one_arena() {
    #[cfg(all(target_env = "gnu", not(feature = "jemalloc")))]
    // SAFETY: takes no pointers, and is allowed at any time.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}

/// The memory of a node, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory(pub u64);

impl Default for Memory {
    fn default() -> Memory {
        Memory(MEMORY_MIB << 20)
    }
}

impl Memory {
    fn share(self, parts: u64) -> usize {
        (self.0.saturating_sub(FIXED_BYTES) / parts) as usize
    }

    /// The smallest limit that leaves this memory a margin.
    pub(crate) fn least_limit_bytes(self) -> u64 {
        self.0 + self.0 / 8
    }

    /// A quarter is the image's cache. The memtables take up to four times `drain_bytes`.
    pub fn state_options(self) -> DurableOptions {
        let drain_bytes = self.share(32).min(DRAIN_BYTES_MAX);
        DurableOptions { cache_bytes: self.share(4), drain_bytes, ..DurableOptions::default() }
    }

    /// For one run of the sort in a check.
    pub(crate) fn sort_bytes(self) -> usize {
        self.share(32)
    }

    /// For answers that clients have not taken yet.
    pub(crate) fn unsent_bytes(self) -> usize {
        self.share(64)
    }

    /// Leases of all clients together.
    pub(crate) fn leases_max(self) -> usize {
        self.share(16) / LEASE_BYTES
    }

    /// Followed files of all clients together.
    pub(crate) fn followed_max(self) -> usize {
        self.share(128) / FOLLOWED_BYTES
    }

    pub(crate) fn connections_max(self) -> usize {
        self.share(8) * 3 / CONNECTION_BYTES
    }

    /// The largest default of `checkpoint-log-mib`. The newest file of the log is in memory, and so is an index of all
    /// its entries.
    pub(crate) fn log_mib(self) -> u64 {
        (self.0 / 32) >> 20
    }
}
