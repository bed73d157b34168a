//! MemberCache: the blocks of a member, in memory and on its disks, in the form of the disks. What it lacks it fetches
//! from the store, once for all who ask. All its bytes in memory have a share of one budget, until the last user drops
//! them.

use crate::wire::Status;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use holdfast_blocks::cache::BlockCache;
use holdfast_blocks::cache::disk::DiskCache;
use holdfast_blocks::cache::memory::MemCache;
use holdfast_blocks::codec::cipher::Kept;
use holdfast_blocks::codec::sums;
use holdfast_blocks::keys::BlockName;
use holdfast_blocks::object::Priority;
use holdfast_blocks::{BlockError, BlockStore, Flaw, object};
use holdfast_common::memory;
use holdfast_common::metrics::{MEMBER_FETCHED_BYTES, MEMBER_FETCHES, MEMBER_READS, MEMBER_SERVED_BYTES};
use holdfast_daemon::process::task;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, timeout};

const BUDGET_BYTES: usize = 256 << 20;
/// So much of it keeps the last blocks, for readers that are nearly in step.
const RECENT_BYTES: usize = 96 << 20;
/// The least that a load takes of it, which bounds their number.
const SHARE_BYTES_MIN: u32 = 16 << 10;
/// A block waits so long in memory for a disk that does not keep up.
const DISK_WITHIN: Duration = Duration::from_secs(5);
/// Readers are told to wait for a store that has sent something within this time.
const STORE_SILENCE_MAX: Duration = Duration::from_secs(3);

/// A block, and the range of it. None: all.
type Key = (BlockName, Option<Range<u64>>);
type Load = Shared<BoxFuture<'static, Result<Bytes, Status>>>;

struct Counted {
    bytes: Bytes,
    _share: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Fetches that run, and the last sign of the store's life.
struct Fetching {
    count: usize,
    moves: u64,
    alive_at: Instant,
}

pub struct MemberCache {
    /// Without caches.
    store: BlockStore,
    disk: Arc<DiskCache>,
    recent: MemCache,
    budget: Arc<Semaphore>,
    /// Each stays until the disk has its bytes.
    loads: Mutex<HashMap<Key, Load>>,
    fetching: Mutex<Fetching>,
    counts: Mutex<pb::GroupCounts>,
}

impl MemberCache {
    pub fn new(store: BlockStore, disk: Arc<DiskCache>) -> Arc<MemberCache> {
        Arc::new(MemberCache {
            store: BlockStore { disk_cache: None, ..store },
            disk,
            recent: MemCache::new(memory::fitted(RECENT_BYTES) as u64),
            budget: Arc::new(Semaphore::new(2 * memory::fitted_for_blocks(BUDGET_BYTES / 2))),
            loads: Mutex::default(),
            fetching: Mutex::new(Fetching { count: 0, moves: 0, alive_at: Instant::now() }),
            counts: Mutex::default(),
        })
    }

    pub fn counts(&self) -> pb::GroupCounts {
        *self.counts.lock()
    }

    /// Whether it is the store that makes readers wait, so that they would do no better by themselves.
    pub(crate) fn waits_for_store(&self) -> bool {
        let (mut fetching, moves) = (self.fetching.lock(), object::moves());
        if std::mem::replace(&mut fetching.moves, moves) != moves {
            fetching.alive_at = Instant::now();
        }
        fetching.count > 0 && fetching.alive_at.elapsed() < STORE_SILENCE_MAX
    }

    /// Waits for memory for so many bytes.
    pub async fn share(&self, len: u32) -> Result<OwnedSemaphorePermit, Status> {
        self.budget.clone().acquire_many_owned(len.max(SHARE_BYTES_MIN)).await.map_err(|_| Status::Unable)
    }

    pub async fn get(self: &Arc<Self>, name: BlockName, range: Option<Range<u64>>) -> Result<Bytes, Status> {
        let bytes = self.load((name, range)).await?;
        metrics::counter!(MEMBER_READS).increment(1);
        metrics::counter!(MEMBER_SERVED_BYTES).increment(bytes.len() as u64);
        let mut counts = self.counts.lock();
        counts.reads += 1;
        counts.served_bytes += bytes.len() as u64;
        Ok(bytes)
    }

    pub async fn has(&self, name: BlockName, range: Range<u64>) -> bool {
        let disk = self.disk.clone();
        task::spawn_blocking(move || disk.has(name, &range)).await.unwrap_or_default()
    }

    /// False: the disk has not kept it.
    pub(crate) async fn warm(self: &Arc<Self>, name: BlockName) -> Result<bool, Status> {
        let whole = 0..u64::from(name.len);
        if self.has(name, whole.clone()).await {
            self.disk.note_use(name);
        } else {
            let is_recent = self.recent(name).is_some();
            let bytes = self.load((name, None)).await?;
            // Only a load writes to the disk by itself, and perhaps not yet.
            while self.loads.lock().contains_key(&(name, None)) {
                self.disk.catch_up().await;
                tokio::task::yield_now().await;
            }
            if is_recent {
                self.write(&(name, None), bytes).await;
            }
        }
        Ok(self.has(name, whole).await)
    }

    pub async fn forget(&self, name: BlockName) {
        self.recent.remove(name.into());
        self.disk.remove(name);
        self.disk.catch_up().await;
    }

    /// Takes a new block from its writer.
    pub fn put(self: &Arc<Self>, name: BlockName, bytes: Bytes, _share: OwnedSemaphorePermit) {
        let (this, bytes) = (self.clone(), Bytes::from_owner(Counted { bytes, _share }));
        self.recent.insert(name.into(), bytes.clone());
        self.loads.lock().insert((name, None), std::future::ready(Ok(bytes.clone())).boxed().shared());
        task::spawn(async move {
            this.write(&(name, None), bytes).await;
            this.loads.lock().remove(&(name, None));
        });
    }

    fn recent(&self, name: BlockName) -> Option<Bytes> {
        self.recent.get(name.into()).filter(|bytes| sums::is_size(name.len, bytes.len() as u64))
    }

    /// What is in memory, or on its way there.
    fn find(&self, loads: &HashMap<Key, Load>, key @ (name, range): &Key) -> Option<Load> {
        let recent = self.recent(*name).map(|bytes| std::future::ready(Ok(bytes)).boxed().shared());
        match (recent.or_else(|| loads.get(&(*name, None)).cloned()), range.clone()) {
            (Some(whole), Some(range)) => {
                let cut = move |whole: Bytes| whole.slice(range.start as usize..whole.len().min(range.end as usize));
                Some(whole.map(move |whole| whole.map(cut)).boxed().shared())
            }
            (whole, _) => whole.or_else(|| loads.get(key).cloned()),
        }
    }

    async fn load(self: &Arc<Self>, key: Key) -> Result<Bytes, Status> {
        let found = self.find(&self.loads.lock(), &key);
        if let Some(load) = found {
            return load.await;
        }
        let share = self.share(key.1.as_ref().map_or(key.0.len, |range| (range.end - range.start) as u32)).await?;
        let load = {
            let mut loads = self.loads.lock();
            self.find(&loads, &key).unwrap_or_else(|| {
                let (done, is_done) = oneshot::channel();
                // In a task of its own: a reader that gives up must not stop others.
                task::spawn(self.clone().run_load(key.clone(), share, done));
                let load = is_done.map(|loaded| loaded.unwrap_or(Err(Status::Unable))).boxed().shared();
                loads.entry(key).or_insert(load).clone()
            })
        };
        load.await
    }

    async fn run_load(
        self: Arc<Self>,
        key: Key,
        _share: OwnedSemaphorePermit,
        done: oneshot::Sender<Result<Bytes, Status>>,
    ) {
        let found = match &key {
            (name, None) => self.disk.get(*name).await,
            (name, Some(range)) => self.disk.get_range(*name, range).await,
        };
        let is_new = found.is_none();
        let loaded = if let Some(bytes) = found { Ok(bytes) } else { self.fetch(&key).await };
        let loaded = loaded.map(|bytes| Bytes::from_owner(Counted { bytes, _share }));
        if let (Ok(bytes), (name, None)) = (&loaded, &key) {
            self.recent.insert((*name).into(), bytes.clone());
        }
        let _ = done.send(loaded.clone());
        if let (Ok(bytes), true) = (loaded, is_new) {
            self.write(&key, bytes).await;
        }
        self.loads.lock().remove(&key);
    }

    async fn fetch(&self, (name, range): &Key) -> Result<Bytes, Status> {
        self.count_fetch(1);
        let fetched = match range {
            Some(range) => self.store.get_range(*name, range.clone(), Priority::Demand).await,
            None => self.store.get(*name, Priority::Demand).await,
        };
        self.count_fetch(-1);
        let bytes = match fetched {
            Ok(bytes) if range.is_some() || Flaw::check_size(*name, bytes.len() as u64).is_ok() => bytes,
            // The reader finds out what is wrong, and knows what it means.
            Ok(_) | Err(BlockError::Flawed(..)) => return Err(Status::No),
            Err(error) => {
                tracing::warn!(key = %name, %error, "cannot fetch a block");
                return Err(Status::Unable);
            }
        };
        metrics::counter!(MEMBER_FETCHES).increment(1);
        metrics::counter!(MEMBER_FETCHED_BYTES).increment(bytes.len() as u64);
        let mut counts = self.counts.lock();
        counts.fetches += 1;
        counts.fetched_bytes += bytes.len() as u64;
        drop(counts);
        self.fetching.lock().alive_at = Instant::now();
        let (Some(cipher), start) = (&self.store.cipher, range.as_ref().map_or(0, |range| range.start)) else {
            return Ok(bytes);
        };
        Ok(cipher.crypt(Kept::Cache, name.slice_id, name.index, start, &bytes))
    }

    fn count_fetch(&self, change: isize) {
        let mut fetching = self.fetching.lock();
        if fetching.count == 0 {
            fetching.alive_at = Instant::now();
        }
        fetching.count = fetching.count.saturating_add_signed(change);
    }

    async fn write(&self, (name, range): &Key, bytes: Bytes) {
        let written = async {
            match range {
                Some(range) => self.disk.put_range(*name, range, bytes),
                None => self.disk.put_patiently(*name, bytes.into()).await,
            }
            self.disk.catch_up().await
        };
        let _ = timeout(DISK_WITHIN, written).await;
    }
}
