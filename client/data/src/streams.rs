//! Decides whether the blocks of a long sequential write stay in the cache. Each block that stays needs new memory,
//! which costs more than all copies of its bytes, and evicts other files. Copies and checkpoints are seldom read back.

use holdfast_common::Ino;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// So much of each stream is cached in any case.
const CACHED_BYTES: u64 = 128 << 20;

#[derive(Debug, Default)]
pub struct Streams {
    /// The last file of which a block was not cached.
    uncached: AtomicU64,
    /// This client has read such a file, so all streams are cached from now on.
    are_read_back: AtomicBool,
}

impl Streams {
    /// `streamed_bytes`: the length of the stream up to the end of the block.
    pub fn caches(&self, ino: Ino, streamed_bytes: u64) -> bool {
        let caches = streamed_bytes <= CACHED_BYTES || self.are_read_back.load(Relaxed);
        if !caches {
            self.uncached.store(ino.get(), Relaxed);
        }
        caches
    }

    pub fn note_read(&self, ino: Ino) {
        if self.uncached.load(Relaxed) == ino.get() {
            self.are_read_back.store(true, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_stream_is_cached_only_after_one_was_read_back() {
        let streams = Streams::default();
        assert!(streams.caches(Ino::new(5), CACHED_BYTES) && !streams.caches(Ino::new(6), CACHED_BYTES + 1));
        streams.note_read(Ino::new(5));
        assert!(!streams.caches(Ino::new(6), u64::MAX));
        streams.note_read(Ino::new(6));
        assert!(streams.caches(Ino::new(7), u64::MAX));
    }
}
