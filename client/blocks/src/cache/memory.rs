//! A cache of blocks in memory, with a fixed maximum size. The least recently used block goes first, unless
//! one was retired.

use super::{BlockCache, BlockId};
use bytes::Bytes;
use holdfast_common::lru::Lru;
use parking_lot::Mutex;
use std::collections::VecDeque;

/// Memory of an entry, in addition to its block.
const ENTRY_BYTES: u64 = 200;
/// Retired blocks that stay: reads come out of order, and a second reader may be close behind.
const RETIRED_MAX: usize = 8;

pub struct MemCache {
    bytes_max: u64,
    state: Mutex<State>,
}

/// Blocks that leave it are freed outside the lock, because freeing megabytes takes time.
struct State {
    blocks: Lru<BlockId, Bytes>,
    retired: VecDeque<BlockId>,
}

impl MemCache {
    pub fn new(bytes_max: u64) -> Self {
        MemCache { bytes_max, state: State { blocks: Lru::new(bytes_max as usize), retired: VecDeque::new() }.into() }
    }
}

impl BlockCache for MemCache {
    fn get(&self, id: BlockId) -> Option<Bytes> {
        self.state.lock().blocks.get(&id).cloned()
    }

    fn insert(&self, id: BlockId, block: Bytes) {
        let (mut state, cost) = (self.state.lock(), block.len() + ENTRY_BYTES as usize);
        let old = state.blocks.remove(&id);
        let out = (cost <= state.blocks.weight_max()).then(|| state.blocks.insert_weighed(id, block, cost));
        drop((state, old, out));
    }

    fn retire(&self, id: BlockId) {
        let mut state = self.state.lock();
        if !state.retired.contains(&id) {
            state.retired.push_back(id);
        }
        let oldest = if state.retired.len() > RETIRED_MAX { state.retired.pop_front() } else { None };
        let removed = oldest.and_then(|oldest| state.blocks.remove(&oldest));
        drop((state, removed));
    }

    fn lend(&self, bytes: u64) {
        let out = self.state.lock().blocks.resize(self.bytes_max.saturating_sub(bytes) as usize);
        drop(out);
    }

    fn remove(&self, id: BlockId) {
        let removed = self.state.lock().blocks.remove(&id);
        drop(removed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(index: u32) -> BlockId {
        BlockId { slice_id: 1, index }
    }

    fn bytes(cache: &MemCache) -> u64 {
        cache.state.lock().blocks.values().map(|block| block.len() as u64 + ENTRY_BYTES).sum()
    }

    fn block(len: usize) -> Bytes {
        vec![7; len].into()
    }

    #[test]
    fn the_least_recently_used_block_goes_first() {
        let cache = MemCache::new(3 * (1000 + ENTRY_BYTES));
        for index in 0..3 {
            cache.insert(id(index), block(1000));
        }
        assert!(cache.get(id(0)).is_some());
        cache.insert(id(3), block(1000));
        let left: Vec<bool> = (0..4).map(|index| cache.get(id(index)).is_some()).collect();
        assert_eq!(left, [true, false, true, true]);
        cache.lend(2000);
        let left: Vec<bool> = (0..4).map(|index| cache.get(id(index)).is_some()).collect();
        assert_eq!(left, [false, false, false, true]);
    }

    #[test]
    fn retired_blocks_go_before_an_older_one_but_not_at_once() {
        let cache = MemCache::new(20 * (1000 + ENTRY_BYTES));
        cache.insert(id(0), block(1000));
        for index in 1..100 {
            cache.insert(id(index), block(1000));
            (0..2).for_each(|_| cache.retire(id(index)));
        }
        let left: Vec<u32> = (0..100).filter(|index| cache.get(id(*index)).is_some()).collect();
        assert_eq!(left, [0, 92, 93, 94, 95, 96, 97, 98, 99]);
    }

    #[test]
    fn the_bound_holds_whatever_comes() {
        let cache = MemCache::new(10_000);
        for round in 0..1000_u32 {
            cache.insert(id(round % 37), block(round as usize * 7 % 12_000));
            assert!(bytes(&cache) <= 10_000);
        }
        for index in 0..37 {
            cache.remove(id(index));
        }
        assert_eq!(bytes(&cache), 0);
    }
}
