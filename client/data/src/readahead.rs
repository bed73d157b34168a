//! Pure: how far to read ahead for one handle. Nothing for random reads, and a window that doubles for sequential
//! reads.

use std::ops::Range;

/// Largest window, bytes. Eight blocks of the default size keep a distant store busy.
pub const WINDOW_BYTES_MAX: u64 = 32 << 20;
/// The kernel sends the requests of a sequential reader in parallel. Requests still count as sequential if they are out
/// of order by so many of their own length, and by at most so many bytes.
const DISORDER_REQUESTS: u64 = 16;
const DISORDER_BYTES: u64 = 4 << 20;

#[derive(Debug)]
pub struct Readahead {
    block_bytes: u64,
    window_max: u64,
    /// Where a sequential reader continues.
    next: u64,
    /// 0 until a second read follows the first.
    window: u64,
    /// The range up to here was fetched or is being fetched.
    ahead: u64,
}

impl Readahead {
    pub fn new(block_bytes: u32, window_max: u64) -> Self {
        let block_bytes = u64::from(block_bytes);
        Readahead { block_bytes, window_max, next: u64::MAX, window: 0, ahead: 0 }
    }

    /// Whether the last read, at `offset`, was random: it continued no other, and did not begin the file.
    pub fn is_random(&self, offset: u64) -> bool {
        self.window == 0 && offset > 0
    }

    /// Call it for each read of [offset, offset + len) of a file of `size` bytes. Returns the range to fetch ahead.
    pub fn on_read(&mut self, offset: u64, len: u64, size: u64) -> Option<Range<u64>> {
        let end = offset + len;
        let disorder = (len * DISORDER_REQUESTS).min(DISORDER_BYTES);
        let sequential = offset.abs_diff(self.next) <= disorder;
        if !sequential {
            (self.next, self.window, self.ahead) = (end, 0, 0);
            return None;
        }
        // A read of earlier bytes is sequential as well, but needs no further ones.
        if end <= self.next {
            return None;
        }
        self.next = end;
        self.window = (self.window * 2).max(self.block_bytes).min(self.window_max);
        let to = (end + self.window).next_multiple_of(self.block_bytes).min(size);
        let from = self.ahead.max(end);
        // At least one block at a time, so that there is one task for each block and not for each request.
        if to <= from || (to - from < self.block_bytes && to < size) {
            return None;
        }
        self.ahead = to;
        Some(from..to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_sequential_reader_is_kept_ahead_of() {
        let mut ahead = Readahead::new(4 << 20, WINDOW_BYTES_MAX);
        let size = 100 * MIB;
        let mut fetched = 0;
        assert_eq!(ahead.on_read(0, MIB, size), None);
        for at in 1..100 {
            if let Some(range) = ahead.on_read(at * MIB, MIB, size) {
                assert!(range.start >= fetched, "nothing is asked for twice");
                fetched = range.end;
            }
            assert!(fetched >= ((at + 1) * MIB + 4 * MIB).min(size), "at {at}: {fetched}");
            assert!(fetched <= (at + 1) * MIB + WINDOW_BYTES_MAX + 4 * MIB);
        }
        assert_eq!(fetched, size);
    }

    #[test]
    fn requests_out_of_order_are_still_one_run() {
        let mut ahead = Readahead::new(1 << 20, WINDOW_BYTES_MAX);
        ahead.on_read(0, MIB, 100 * MIB);
        assert!(ahead.on_read(2 * MIB, MIB, 100 * MIB).is_some());
        assert_eq!(ahead.on_read(MIB, MIB, 100 * MIB), None);
        assert!(ahead.on_read(3 * MIB, MIB, 100 * MIB).is_some());
    }

    #[test]
    fn random_reads_fetch_nothing_more() {
        let mut ahead = Readahead::new(4 << 20, WINDOW_BYTES_MAX);
        // Also small reads that are near each other.
        for at in [50, 3, 4, 99, 20, 71, 70, 11] {
            assert_eq!(ahead.on_read(at * MIB, 4096, 100 * MIB), None);
            assert!(ahead.is_random(at * MIB));
        }
    }
}
