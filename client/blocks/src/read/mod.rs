//! Verified reads of blocks, whole or in parts, through the cache in memory. No byte leaves here without the checksum
//! that metadata has. An imported block has none; its source checks the version of its object.

mod ledger;
mod parts;
mod prefetches;
mod whole;

pub use ledger::Bet;
pub use parts::Parts;
pub use prefetches::{Outcome, Prefetches};
pub use whole::Blocks;

use crate::cache::BlockId;
use crate::keys::BlockName;

/// A stored block, with its expected length and checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block {
    pub id: BlockId,
    pub len: u32,
    /// None for an imported slice, and for one of JuiceFS.
    pub crc32c: Option<u32>,
}

/// How much is fetched for a range of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Manner {
    /// All of the block, because its reader goes on.
    Whole,
    /// The parts around the range, until so many were fetched that the rest seems to be needed too.
    Sparing,
    /// Never more than those parts.
    Exact,
}

impl Block {
    pub fn name(self) -> BlockName {
        self.id.name(self.len)
    }
}
