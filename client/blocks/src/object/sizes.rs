//! Pure: the largest object that is read into memory, from any kind of store, and the weight of a listing.

use super::BLOCKS_FOLDER;

/// No encoding doubles a block. A larger object is damaged, and must not fill the memory of its reader.
pub const BLOCK_OBJECT_BYTES_MAX: u64 = 2 * holdfast_proto::limits::BLOCK_BYTES_MAX as u64;
/// The same for other objects. The largest ones are the changes of a backup, with little more than 64 MiB.
pub const OTHER_OBJECT_BYTES_MAX: u64 = 256 << 20;

pub fn bytes_max(key: &str) -> u64 {
    if key.starts_with(BLOCKS_FOLDER) { BLOCK_OBJECT_BYTES_MAX } else { OTHER_OBJECT_BYTES_MAX }
}

/// A page of a listing gets as much time as this many bytes, because the server may have to collect it.
pub const PAGE_BYTES: u64 = 8 << 20;
