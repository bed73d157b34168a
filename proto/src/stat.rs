//! Pure: what stat(2) shows of a file beside its stored attributes.

/// Unit of st_blocks, bytes.
const BLOCK_BYTES: u64 = 512;

/// st_blocks. Never 0 for a file that is not empty: tar(1) would not even look for data that is not committed yet.
pub fn blocks(size: u64, data_bytes: u64) -> u64 {
    data_bytes.div_ceil(BLOCK_BYTES).max(u64::from(size > 0))
}
