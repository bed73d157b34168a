//! Pure: what stat(2) shows of a file beside its stored attributes.

/// Unit of st_blocks, bytes.
const BLOCK_BYTES: u64 = 512;

/// Set in the generation of a snapshot's inode. The other bits are the number of the inode that it shows.
pub const SHOWS_SOURCE: u64 = 1 << 63;

/// The inode of which this one is a snapshot.
pub fn source_ino(generation: u64) -> Option<u64> {
    (generation & SHOWS_SOURCE != 0).then_some(generation & !SHOWS_SOURCE)
}

/// st_blocks. Never 0 for a file that is not empty: tar(1) would not even look for data that is not committed yet.
pub fn blocks(size: u64, data_bytes: u64) -> u64 {
    data_bytes.div_ceil(BLOCK_BYTES).max(u64::from(size > 0))
}
