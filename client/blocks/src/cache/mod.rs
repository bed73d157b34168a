//! The caches of blocks: in memory, where every block has passed its checksum, and on local disks.

use crate::keys::BlockName;
use bytes::Bytes;

pub mod disk;
pub mod memory;

/// One stored block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct BlockId {
    pub slice_id: u64,
    pub index: u32,
}

impl BlockId {
    /// The name of this block, which has `len` bytes.
    pub fn name(self, len: u32) -> BlockName {
        BlockName { slice_id: self.slice_id, index: self.index, len }
    }
}

impl From<BlockName> for BlockId {
    fn from(name: BlockName) -> BlockId {
        BlockId { slice_id: name.slice_id, index: name.index }
    }
}

/// Blocks never change, so no entry is ever stale. A cache may drop any entry at any time.
pub trait BlockCache: Send + Sync + 'static {
    fn get(&self, id: BlockId) -> Option<Bytes>;
    fn insert(&self, id: BlockId, block: Bytes);
    fn remove(&self, id: BlockId);
    /// Probably nobody reads this block again. Its memory may go to the next ones, before the cache is full.
    fn retire(&self, _id: BlockId) {}
    /// From now on, so many of the cache's bytes hold prefetches, outside of it.
    fn lend(&self, _bytes: u64) {}
}
