//! Pure: the checksums of file data. crc-fast inlines its SIMD loops into the caller, where they are very slow without
//! optimisation. So they are compiled here, and every profile optimises this crate.

use crc_fast::{CrcAlgorithm, Digest};

/// CRC32C (Castagnoli).
#[inline(never)]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// As `Digest::new`. The digest calls this crate's copy of the loops.
#[inline(never)]
pub fn digest(algorithm: CrcAlgorithm) -> Digest {
    Digest::new(algorithm)
}
