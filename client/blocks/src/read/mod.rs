//! Verified reads of blocks, whole or in parts, through the cache in memory. No byte leaves here without the checksum
//! that metadata has.

mod parts;
mod whole;

pub use parts::Parts;
pub use whole::Blocks;

use crate::cache::BlockId;
use crate::keys::BlockName;

/// A stored block, with its expected length and checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block {
    pub id: BlockId,
    pub len: u32,
    /// None for a slice of JuiceFS.
    pub crc32c: Option<u32>,
}

impl Block {
    pub fn name(self) -> BlockName {
        self.id.name(self.len)
    }
}
