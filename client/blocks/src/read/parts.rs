//! Reads a part of a block, for random reads: the store sends a few parts of 64 KiB, and their checksums, in place of
//! the whole block. Whenever something is missing or wrong, the whole block is read, and judged by its own checksum.
//!
//! When a quarter of a block was read in parts, the rest comes as a whole, unless the cache on disk has it. Of a whole
//! block in that cache, a random read takes single pages of 4 KiB, or parts on an encrypted volume.

use super::{Block, Blocks, Manner};
use crate::BlockError;
use crate::cache::BlockId;
use crate::codec::sums::{PART_BYTES, Sums, tail_len};
use crate::object::{ObjectError, Priority};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_common::lru::Lru;
use holdfast_common::metrics::{CACHE_HITS, CACHE_MISSES};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Once this share of a block was read in parts, the rest comes as a whole: the readers seem to need it.
const WHOLE_FROM: u32 = 4;
/// A disk that needs longer to say whether it has a block is not near.
const NEAR_WITHIN: Duration = Duration::from_millis(20);
/// Blocks whose checksums are remembered. Each takes about 300 bytes.
const KNOWN_MAX: usize = 1 << 14;

/// What is known about a block of which parts are read.
#[derive(Clone, Debug, Default)]
struct Known {
    sums: Option<Arc<Sums>>,
    /// Number of parts that were fetched, or `u32::MAX` if the store has no checksums for them.
    fetched: u32,
}

pub struct Parts {
    blocks: Arc<Blocks>,
    known: Mutex<Lru<BlockId, Known, KNOWN_MAX>>,
    /// The last part of each fetch that runs. Its lock is free when the fetch has ended.
    coming: Mutex<HashMap<BlockId, Weak<tokio::sync::Mutex<()>>>>,
}

/// Id of one part in the cache. A slice has fewer than 2^16 blocks.
fn part_id(block: BlockId, part: u32) -> BlockId {
    BlockId { index: (part + 1) << 16 | block.index, ..block }
}

/// The whole parts that contain a range of a block.
fn around(block: Block, range: &Range<u32>) -> Range<u32> {
    range.start / PART_BYTES * PART_BYTES..range.end.next_multiple_of(PART_BYTES).min(block.len)
}

fn is_much(block: &Block, parts_count: u32) -> bool {
    parts_count > block.len.div_ceil(PART_BYTES) / WHOLE_FROM
}

impl Parts {
    pub fn new(blocks: Arc<Blocks>) -> Parts {
        Parts { blocks, known: Mutex::default(), coming: Mutex::default() }
    }

    /// Whether the cache in memory has this range of a block, alone or with the rest.
    pub fn has(&self, block: Block, range: &Range<u32>) -> bool {
        let mut parts = range.start / PART_BYTES..range.end.div_ceil(PART_BYTES);
        self.blocks.has(block) || parts.all(|part| self.blocks.cache.get(part_id(block.id, part)).is_some())
    }

    /// Drops them.
    pub fn forget(&self, block: Block) {
        self.blocks.cache.remove(block.id);
        (0..block.len.div_ceil(PART_BYTES)).for_each(|part| self.blocks.cache.remove(part_id(block.id, part)));
    }

    /// Whether parts of a block can be read alone. Those of an imported one have no checksums to wait for.
    fn has_parts(&self, block: Block) -> bool {
        tail_len(block.len) > 0 && (block.crc32c.is_some() || self.blocks.store.imports.has(block.id.slice_id))
    }

    /// Counts a read of parts. False: the whole block should be read now.
    async fn begin(&self, block: &Block, count: u32) -> bool {
        let Known { sums, fetched } = self.count(block.id, |fetched| fetched.saturating_add(count));
        if is_much(block, fetched) {
            // A local disk has no price for each request, so the whole block would only make this reader wait.
            if (sums.is_none() && block.crc32c.is_some()) || !self.is_near(block).await {
                return false;
            }
            self.count(block.id, |_| 0);
        }
        true
    }

    /// What to fetch for a range of a block: whole parts, or all of it.
    pub(super) fn worth_fetching(&self, block: Block, range: Range<u32>, manner: Manner) -> Range<u32> {
        let parts = around(block, &range);
        let count = (parts.len() as u32).div_ceil(PART_BYTES);
        let is_whole = match manner {
            _ if !self.has_parts(block) => true,
            Manner::Whole => true,
            Manner::Sparing => is_much(&block, self.count(block.id, |fetched| fetched.saturating_add(count)).fetched),
            Manner::Exact => self.count(block.id, |fetched| fetched).fetched == u32::MAX,
        };
        if is_whole { 0..block.len } else { parts }
    }

    fn count(&self, id: BlockId, change: impl FnOnce(u32) -> u32) -> Known {
        let mut known = self.known.lock();
        let known = known.get_or_default(id);
        known.fetched = change(known.fetched);
        known.clone()
    }

    async fn is_near(&self, block: &Block) -> bool {
        tokio::time::timeout(NEAR_WITHIN, self.blocks.store.is_on_disk(block.name(), 0..block.len.into()))
            .await
            .unwrap_or_default()
    }

    fn learn(&self, id: BlockId, sums: Option<Arc<Sums>>) {
        let mut known = self.known.lock();
        let known = known.get_or_default(id);
        known.fetched = if sums.is_some() { known.fetched } else { u32::MAX };
        known.sums = sums;
    }

    /// The bytes `range` of a block, verified, in one or more runs. Fetches no more than the parts that contain them,
    /// if that is possible and worthwhile.
    ///
    /// # Errors
    /// Those of `Blocks::get`.
    pub async fn get(&self, block: Block, range: Range<u32>, manner: Manner) -> Result<Vec<Bytes>, ClientError> {
        let parts = range.start / PART_BYTES..range.end.div_ceil(PART_BYTES);
        if manner != Manner::Whole && !self.blocks.has(block) && self.has_parts(block) {
            if let Some(cached) = parts.clone().map(|part| self.blocks.cache.get(part_id(block.id, part))).collect() {
                metrics::counter!(CACHE_HITS).increment(1);
                return Ok(cut(cached, parts.start, range));
            }
            // Reads that continue each other share a part.
            let (first, border) = (part_id(block.id, parts.start), (parts.start + 1) * PART_BYTES);
            let coming = self.coming.lock().get(&first).and_then(Weak::upgrade);
            if !range.start.is_multiple_of(PART_BYTES)
                && parts.len() > 1
                && (coming.is_some() || self.blocks.cache.get(first).is_some())
            {
                let [head, rest] =
                    [range.start..border, border..range.end].map(|range| Box::pin(self.get(block, range, manner)));
                let head = async {
                    if let Some(coming) = coming {
                        drop(coming.lock().await);
                    }
                    head.await
                };
                return tokio::try_join!(head, rest).map(|(head, rest)| [head, rest].concat());
            }
            let _coming = self.announce(part_id(block.id, parts.end - 1));
            let in_parts = match manner {
                Manner::Exact => self.worth_fetching(block, range.clone(), manner).len() < block.len as usize,
                _ => self.begin(&block, parts.len() as u32).await,
            };
            if in_parts && let Some(bytes) = self.fetch(block, around(block, &range), Priority::Demand).await? {
                metrics::counter!(CACHE_MISSES).increment(1);
                return Ok(cut(self.keep(block.id, parts.start * PART_BYTES, &bytes), parts.start, range));
            }
        }
        Ok(vec![self.blocks.get(block).await?.slice(range.start as usize..range.end as usize)])
    }

    /// The part counts as coming until the result is dropped.
    fn announce(&self, part: BlockId) -> Option<tokio::sync::OwnedMutexGuard<()>> {
        let (lock, mut coming) = (Arc::new(tokio::sync::Mutex::new(())), self.coming.lock());
        if coming.len() == coming.capacity() {
            coming.retain(|_, lock| lock.strong_count() > 0);
        }
        coming.insert(part, Arc::downgrade(&lock));
        lock.try_lock_owned().ok()
    }

    /// The same for a reader that does not need the bytes around them. A local disk gives it single pages.
    ///
    /// # Errors
    /// Those of `Blocks::get`.
    pub async fn get_alone(&self, block: Block, range: Range<u32>, manner: Manner) -> Result<Vec<Bytes>, ClientError> {
        if range.len() < PART_BYTES as usize
            && tail_len(block.len) > 0
            && !self.has(block, &range)
            && let Some(crc32c) = block.crc32c
            && let Some(bytes) = self.blocks.store.get_pages(block.name(), range.clone(), crc32c).await
        {
            metrics::counter!(CACHE_MISSES).increment(1);
            return Ok(vec![bytes]);
        }
        self.get(block, range, manner).await
    }

    /// A range of whole parts, past the cache in memory. None if they cannot be verified.
    pub(super) async fn fetch(
        &self,
        block: Block,
        range: Range<u32>,
        priority: Priority<'_>,
    ) -> Result<Option<Bytes>, ObjectError> {
        if !self.has_parts(block) {
            return Ok(None);
        }
        let read = self.blocks.store.get_range(block.name(), range.start.into()..range.end.into(), priority);
        let (bytes, sums) = match (self.count(block.id, |fetched| fetched).sums, block.crc32c) {
            (None, Some(crc32c)) => tokio::join!(read, self.read_sums(&block, crc32c, priority)),
            (sums, _) => (read.await, sums),
        };
        let bytes = match bytes {
            Ok(bytes) => bytes,
            Err(BlockError::Flawed(..)) => return Ok(None),
            Err(BlockError::Store(error)) => return Err(error),
        };
        let fits = sums.map_or(block.crc32c.is_none(), |sums| sums.fit(range.start / PART_BYTES, &bytes));
        Ok((fits && bytes.len() == range.len()).then_some(bytes))
    }

    /// Puts verified parts into the cache, and returns them. They begin at `start` of the block.
    pub(super) fn keep(&self, id: BlockId, start: u32, bytes: &Bytes) -> Vec<Bytes> {
        let found: Vec<Bytes> = bytes.chunks(PART_BYTES as usize).map(|part| bytes.slice_ref(part)).collect();
        for (part, bytes) in (start / PART_BYTES..).zip(&found) {
            self.blocks.cache.insert(part_id(id, part), bytes.clone());
        }
        found
    }

    /// Asks for the last byte of the block, too: an object without checksums has nothing behind it, and stores refuse a
    /// range that begins at the end.
    async fn read_sums(&self, block: &Block, crc32c: u32, priority: Priority<'_>) -> Option<Arc<Sums>> {
        let from = u64::from(block.len) - 1;
        let read =
            self.blocks.store.get_range(block.name(), from..from + 1 + u64::from(tail_len(block.len)), priority).await;
        let tail = read
            .inspect_err(|error| tracing::debug!(key = %block.name(), %error, "cannot read checksums of parts"))
            .ok()?;
        let sums = Sums::decode(tail.get(1..)?, block.len, crc32c).map(Arc::new);
        self.learn(block.id, sums.clone());
        sums
    }
}

/// Cuts `range` of the block out of its parts from number `first` on.
fn cut(parts: Vec<Bytes>, first: u32, range: Range<u32>) -> Vec<Bytes> {
    let starts = (first..).map(|part| part * PART_BYTES);
    let cuts = starts.zip(parts).map(|(start, part)| {
        let end = (range.end - start).min(part.len() as u32);
        part.slice(range.start.saturating_sub(start) as usize..end as usize)
    });
    cuts.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BlockStore;
    use crate::cache::disk::{DiskCache, DiskConfig};
    use crate::cache::memory::MemCache;
    use crate::codec::sums;
    use crate::object::fault::FaultStore;
    use crate::object::{Backend, LocalStore};

    const LEN: u32 = (4 << 20) - 5;

    struct Setup {
        parts: Parts,
        store: Arc<FaultStore>,
        bytes: Bytes,
        block: Block,
        dir: tempfile::TempDir,
    }

    fn parts_of(store: &Arc<FaultStore>) -> Parts {
        Parts::new(Arc::new(Blocks::new(store.store(), Box::new(MemCache::new(64 << 20)))))
    }

    /// A block in a store, and nothing in the cache.
    async fn setup(with_sums: bool) -> Setup {
        let dir = tempfile::tempdir().expect("tempdir");
        let local = LocalStore::new(dir.path().to_path_buf(), false);
        local.prepare().await.expect("prepare");
        let store = Arc::new(FaultStore::new(Arc::new(local)));
        let bytes: Bytes = (0..LEN).map(|at| ((at / 5) ^ (at >> 11)) as u8).collect();
        let (body, crc32c) = sums::seal(bytes.clone());
        let body = if with_sums { body } else { bytes.clone().into() };
        let block = Block { id: BlockId { slice_id: 5 << 32, index: 3 }, len: LEN, crc32c: Some(crc32c) };
        store.store().put_body(&block.name().key(), body).await.expect("put");
        Setup { parts: parts_of(&store), store, bytes, block, dir }
    }

    impl Setup {
        async fn check(&self, range: Range<u32>) {
            let found = self.parts.get(self.block, range.clone(), Manner::Sparing).await.expect("reads").concat();
            assert!(found == self.bytes[range.start as usize..range.end as usize], "{range:?}");
        }

        fn gets(&self) -> u64 {
            self.store.counts().gets
        }
    }

    #[tokio::test]
    async fn a_random_read_fetches_its_parts_once_and_the_checksums_once() {
        let setup = setup(true).await;
        setup.check(100_000..104_096).await;
        assert_eq!(setup.gets(), 2);
        setup.check(70_000..131_072).await;
        assert_eq!(setup.gets(), 2, "the part is in the cache");
        setup.check(LEN - 3..LEN).await;
        setup.check(131_071..200_000).await;
        assert_eq!(setup.gets(), 4);
        assert!(!setup.parts.blocks.has(setup.block), "the whole block was never fetched");
    }

    #[tokio::test]
    async fn reads_that_continue_each_other_fetch_the_part_between_them_once() {
        let setup = setup(true).await;
        setup.check(0..1).await;
        tokio::join!(setup.check(1..100_000), setup.check(100_000..200_000));
        let parts = (0..4).map(|part| setup.parts.blocks.cache.get(part_id(setup.block.id, part)).expect("is there"));
        let places: Vec<_> = parts.map(|part| part.as_ptr() as usize).collect();
        assert!(places[3] - places[2] == PART_BYTES as usize && places[1] + PART_BYTES as usize != places[2]);
        assert_eq!(setup.gets(), 4);
    }

    #[tokio::test]
    async fn a_block_of_which_much_is_read_comes_whole() {
        let setup = setup(true).await;
        for part in 0..64 {
            setup.check(part * PART_BYTES + 7..part * PART_BYTES + 9).await;
        }
        assert!(setup.parts.blocks.has(setup.block));
        assert_eq!(setup.gets(), 1 + 16 + 1);
    }

    /// The clock stands still while a thread asks the disk.
    #[tokio::test(start_paused = true)]
    async fn a_block_on_the_local_disk_is_always_read_in_parts() {
        let mut setup = setup(true).await;
        let dirs = vec![setup.dir.path().join("cache")];
        let timeout = Duration::from_secs(60);
        let config = DiskConfig { dirs, bytes_max: 1 << 30, free_ratio: 0.0, only_parts: false, timeout };
        let disk = DiskCache::start(&config, "v");
        let cached = BlockStore { disk_cache: Some(disk.clone()), ..setup.parts.blocks.store.clone() };
        cached.get(setup.block.name(), Priority::Demand).await.expect("reads");
        let mut looks = (0..6000).map(|_| std::thread::sleep(Duration::from_millis(10)));
        assert!(looks.any(|()| disk.has(setup.block.name(), &(0..LEN.into()))));
        setup.parts = Parts::new(Arc::new(Blocks::new(cached, Box::new(MemCache::new(64 << 20)))));
        let found = setup.parts.get_alone(setup.block, 70_000..75_000, Manner::Sparing).await.expect("reads").concat();
        assert!(found == setup.bytes[70_000..75_000] && !setup.parts.has(setup.block, &(70_000..75_000)));
        for part in 0..64 {
            setup.check(part * PART_BYTES + 7..part * PART_BYTES + 9).await;
        }
        assert!(!setup.parts.blocks.has(setup.block));
        assert_eq!(setup.gets(), 1);
    }

    #[tokio::test]
    async fn a_block_without_checksums_of_its_parts_is_read_whole() {
        let setup = setup(false).await;
        setup.check(100_000..104_096).await;
        assert!(setup.parts.blocks.has(setup.block));
        assert_eq!(setup.gets(), 3);
    }

    #[tokio::test]
    async fn a_part_that_came_damaged_is_not_given_to_anybody() {
        let setup = setup(true).await;
        setup.check(0..1).await;
        setup.store.set(|faults| faults.get_wrong_next = 1);
        setup.check(200_000..200_001).await;
        setup.store.set(|faults| faults.gets_wrong = true);
        let error = parts_of(&setup.store).get(setup.block, 5..6, Manner::Sparing).await.expect_err("damaged");
        assert!(matches!(error, ClientError::Damaged(_)), "{error}");
    }
}
