//! Pure: how much one token has lately put into the bucket through this proxy, with the compaction that it has caused.

use holdfast_blocks::keys::BlockName;
use holdfast_common::lru::Lru;
use holdfast_proto::token_rates;
use std::time::{Duration, Instant};

/// More than the mounts of a token upload at a time.
const UNFINISHED_MAX: usize = 1024;

pub struct Uploads {
    pub capacity_bytes: u64,
    bytes: u64,
    drained: Instant,
    /// The charge for each block whose put has not succeeded yet. A name has one object at most, so it is charged once.
    unfinished: Lru<BlockName, u64, UNFINISHED_MAX>,
}

impl Uploads {
    pub fn new(capacity_bytes: u64, now: Instant) -> Uploads {
        Uploads { capacity_bytes, bytes: 0, drained: now, unfinished: Lru::default() }
    }

    fn per_hour(&self) -> u64 {
        token_rates::data_bytes(self.capacity_bytes)
    }

    /// False: the token may not upload so much now. Repeating a put that has failed costs nothing.
    pub fn begin_put(&mut self, name: BlockName, bytes: u64, now: Instant) -> bool {
        let is_paid = self.unfinished.get(&name).is_some() || self.spend(bytes, self.per_hour(), now);
        if is_paid {
            self.unfinished.insert(name, bytes);
        }
        is_paid
    }

    /// The block is stored.
    pub fn end_put(&mut self, name: BlockName) {
        self.unfinished.remove(&name);
    }

    /// Compaction leaves half of the allowance to the token's own writes.
    pub fn compact(&mut self, bytes: u64, now: Instant) -> bool {
        self.spend(bytes, self.per_hour() / 2, now)
    }

    /// The store has refused the block.
    pub(crate) fn refund(&mut self, name: BlockName) {
        let bytes = self.unfinished.remove(&name).unwrap_or(0);
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    fn spend(&mut self, bytes: u64, bytes_max: u64, now: Instant) -> bool {
        let seconds = now.saturating_duration_since(self.drained).as_secs();
        self.bytes = token_rates::drained(self.bytes, self.per_hour(), seconds);
        self.drained += Duration::from_secs(seconds);
        let fits = self.bytes.saturating_add(bytes) <= bytes_max;
        if fits {
            self.bytes += bytes;
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(slice_id: u64) -> BlockName {
        BlockName { slice_id, index: 0, len: 1 }
    }

    #[test]
    fn a_block_is_charged_once_until_it_is_stored_and_not_at_all_if_it_is_refused() {
        let now = Instant::now();
        let mut uploads = Uploads::new(10, now);
        assert!((0..3).all(|_| uploads.begin_put(block(1), 100, now)));
        assert!(!uploads.begin_put(block(2), 100, now));
        uploads.refund(block(1));
        assert!(uploads.begin_put(block(2), 100, now));
        uploads.end_put(block(2));
        uploads.refund(block(2));
        assert!(!uploads.begin_put(block(2), 100, now));
    }

    #[test]
    fn the_allowance_comes_back_within_an_hour_and_compaction_takes_only_half() {
        let start = Instant::now();
        let mut uploads = Uploads::new(3600, start);
        assert!(uploads.compact(18_000, start) && !uploads.compact(1, start));
        assert!(uploads.begin_put(block(1), 18_000, start) && !uploads.begin_put(block(2), 1, start));
        let later = start + Duration::from_secs(60);
        assert!(uploads.begin_put(block(3), 600, later) && !uploads.begin_put(block(4), 1, later));
        let next_day = start + Duration::from_secs(86_400);
        assert!(uploads.begin_put(block(5), 36_000, next_day) && !uploads.begin_put(block(6), 1, next_day));
    }
}
