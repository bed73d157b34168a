//! Pure: whether the files that were closed lately have used what whole blocks and prefetches bring. The ledger cannot
//! tell: it counts a block as used after a read of one byte, and learns of waste only after half a minute.

/// One file counts as at most so many bytes, so that a large one is forgotten as soon as others.
const FILE_BYTES_MAX: u64 = 8 << 20;
/// Each file keeps so much of the earlier ones.
const KEPT_PERCENT: u64 = 75;
/// Less waste is not worth further requests.
const UNUSED_BYTES_MIN: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    pub used: u64,
    pub unused: u64,
}

impl Usage {
    /// Adds a file to this moving sum.
    pub fn add(&mut self, file: Usage) {
        let divisor = (file.used + file.unused).div_ceil(FILE_BYTES_MAX).max(1);
        self.used = self.used * KEPT_PERCENT / 100 + file.used / divisor;
        self.unused = self.unused * KEPT_PERCENT / 100 + file.unused / divisor;
    }

    pub fn is_wasteful(self) -> bool {
        self.unused > self.used.max(UNUSED_BYTES_MIN)
    }
}
