//! Pure: how much one token has lately put into the bucket through this proxy, with the compaction that it has caused.

use holdfast_proto::token_rates;
use std::time::{Duration, Instant};

pub struct Uploads {
    pub capacity_bytes: u64,
    bytes: u64,
    drained: Instant,
}

impl Uploads {
    pub fn new(capacity_bytes: u64, now: Instant) -> Uploads {
        Uploads { capacity_bytes, bytes: 0, drained: now }
    }

    fn per_hour(&self) -> u64 {
        token_rates::data_bytes(self.capacity_bytes)
    }

    /// False: the token may not upload so much now.
    pub fn put(&mut self, bytes: u64, now: Instant) -> bool {
        self.spend(bytes, self.per_hour(), now)
    }

    /// Compaction leaves half of the allowance to the token's own writes.
    pub fn compact(&mut self, bytes: u64, now: Instant) -> bool {
        self.spend(bytes, self.per_hour() / 2, now)
    }

    /// For a put that has certainly stored nothing.
    pub(crate) fn refund(&mut self, bytes: u64) {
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

    #[test]
    fn the_allowance_comes_back_within_an_hour_and_compaction_takes_only_half() {
        let start = Instant::now();
        let mut uploads = Uploads::new(3600, start);
        assert!(uploads.compact(18_000, start) && !uploads.compact(1, start));
        assert!(uploads.put(18_000, start) && !uploads.put(1, start));
        let later = start + Duration::from_secs(60);
        assert!(uploads.put(600, later) && !uploads.put(1, later));
        let next_day = start + Duration::from_secs(86_400);
        assert!(uploads.put(36_000, next_day) && !uploads.put(1, next_day));
    }
}
