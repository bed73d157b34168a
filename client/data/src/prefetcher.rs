//! Prefetcher: fetches blocks before a program asks, also of files that none has opened yet. That is no open, and
//! moves no access time.
//!
//! Invariant: the slices that it learns serve a later open only if that finds the same data version, so close-to-open
//! holds.

use crate::config::DataConfig;
use crate::read_plan::{SliceMap, Source, Span};
use futures::StreamExt;
use holdfast_blocks::cache::disk::DiskCache;
use holdfast_blocks::read::{Bet, Blocks, Manner, Parts, Prefetches};
use holdfast_common::Ino;
use holdfast_common::lru::Lru;
use holdfast_daemon::process::task;
use holdfast_meta::{Meta, own_creds};
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// The readers of prefetches that belong to no open file. No inode has these numbers.
const NEIGHBOURS: u64 = 0;
const DATA_SETS: u64 = u64::MAX;
/// Files whose slices are being asked for.
const ASKING_MAX: usize = 512;
/// Lists of slices that wait for an open: their memory, and how long. The objects of an old list may be gone.
const LISTS_BYTES_MAX: usize = 16 << 20;
const LISTS_FOR: Duration = Duration::from_secs(30);
/// A shorter beginning of a long file is fetched without the rest of its block.
const HEAD_BYTES_MAX: u64 = 1 << 20;
/// Blocks of one file that go to the disk at once.
const TO_DISK_MAX: usize = 8;

struct List {
    version: u64,
    size: u64,
    map: SliceMap,
    bytes: usize,
    at: Instant,
}

pub struct Prefetcher {
    meta: Meta,
    config: Arc<DataConfig>,
    pub(crate) prefetches: Arc<Prefetches>,
    disk: Option<Arc<DiskCache>>,
    lists: Mutex<Lru<Ino, List, LISTS_BYTES_MAX>>,
    asking: Arc<Semaphore>,
    stop: CancellationToken,
}

impl Prefetcher {
    /// Ends all prefetching, for good.
    pub fn stop(&self) {
        self.stop.cancel();
    }
}

impl Prefetcher {
    pub(crate) fn new(meta: Meta, config: Arc<DataConfig>, blocks: Arc<Blocks>, parts: Arc<Parts>) -> Self {
        let disk = blocks.store.disk_cache.clone().filter(|_| !blocks.store.leaves_to_group());
        let stop = CancellationToken::new();
        let prefetches = Prefetches::new(blocks, parts, config.read_ahead_budget(), stop.clone());
        let asking = Arc::new(Semaphore::new(ASKING_MAX));
        Prefetcher { meta, config, prefetches, disk, lists: Mutex::default(), asking, stop }
    }

    pub(crate) fn has_disk(&self) -> bool {
        self.disk.is_some()
    }

    /// Memory for all prefetches, bytes. 0: nothing is prefetched.
    pub fn budget(&self) -> u64 {
        self.config.read_ahead_budget()
    }

    /// Whether whole data sets may be fetched: there is a cache on disk, and nobody has turned prefetching down.
    pub fn takes_data_sets(&self) -> bool {
        self.disk.is_some() && self.budget() >= DataConfig::default().read_ahead_budget()
    }

    /// Bytes that the cache on disk can keep.
    pub async fn disk_bytes(&self) -> u64 {
        match &self.disk {
            Some(disk) => disk.capacity().await,
            None => 0,
        }
    }

    /// Runs work in the background, until it ends or prefetching does.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        task::spawn(self.stop.clone().run_until_cancelled_owned(work));
    }

    /// Begins to fetch the first `len` bytes of a file into memory.
    pub fn begin(self: &Arc<Self>, ino: Ino, len: u64) {
        let (this, Ok(place)) = (self.clone(), self.asking.clone().try_acquire_owned()) else { return };
        self.spawn(async move {
            let Some((list, spans)) = this.slices(ino, 0, len).await else { return };
            let is_head = len < HEAD_BYTES_MAX && list.size > 2 * len;
            this.begin_spans(NEIGHBOURS, &spans, if is_head { Manner::Exact } else { Manner::Whole });
            this.keep(ino, list);
            drop(place);
        });
    }

    /// Fetches a file into the cache on disk.
    pub async fn bring_to_disk(&self, ino: Ino, size: u64) {
        let mut from = 0;
        while from < size
            && let Some((list, spans)) = self.slices(ino, from, size).await
        {
            let fetches = futures::stream::iter(spans).for_each_concurrent(TO_DISK_MAX, |span| async move {
                if let Source::Block(block, _) | Source::Part(block, _) = span.source {
                    self.prefetches.bring_to_disk(block, Bet { reader: DATA_SETS, range: span.range }).await;
                }
            });
            fetches.await;
            from = list.map.range().end;
        }
    }

    /// Returns the first span that had no room.
    pub(crate) fn begin_spans<'a>(
        &self,
        reader: u64,
        spans: impl IntoIterator<Item = &'a Span>,
        manner: Manner,
    ) -> Option<&'a Span> {
        spans.into_iter().find(|span| {
            let Some((block, range, manner)) = span.in_block(manner) else { return false };
            !self.prefetches.begin(block, range, manner, Bet { reader, range: span.range.clone() })
        })
    }

    /// Begins to fetch blocks that their reader is about to wait for.
    pub(crate) fn hurry(&self, reader: u64, spans: &[Span]) {
        for span in spans {
            if let Source::Block(block, _) = span.source {
                self.prefetches.hurry(block, Bet { reader, range: span.range.clone() });
            }
        }
    }

    /// Takes the slices that were learnt of a file, if they are of this data version.
    pub(crate) fn take_slices(&self, ino: Ino, version: u64) -> Option<SliceMap> {
        let list = self.lists.lock().remove(&ino)?;
        (list.version == version && list.at.elapsed() < LISTS_FOR).then_some(list.map)
    }

    fn keep(&self, ino: Ino, list: List) {
        // Version 0 is unknown. So is one that this mount has decided ahead of the cluster.
        if list.version == 0 {
            return;
        }
        let bytes = list.bytes;
        self.lists.lock().insert_weighed(ino, list, bytes);
    }

    /// What one answer of the cluster says about a range of a file. None: it has failed.
    async fn slices(&self, ino: Ino, from: u64, to: u64) -> Option<(List, Vec<Span>)> {
        let answer =
            self.meta.query(&own_creds(), pb::ReadSlicesQuery { ino: ino.get(), from, to, ahead: to }).await.ok()?;
        let (mut reply, block_bytes) = (answer.reply, self.config.block_bytes);
        let attr = reply.attr.filter(|_| reply.end > from)?;
        self.config.crypt_inline(&mut reply.slices);
        self.prefetches.note_in(ino.get(), &reply.slices, block_bytes);
        let bytes = size_of::<List>() + reply.slices.iter().map(crate::slice_lists::bytes_of).sum::<usize>();
        let (map, mut spans) = (SliceMap::new(from..reply.end, reply.slices, block_bytes).ok()?, Vec::new());
        map.pieces(from..reply.end.min(to).min(attr.size).max(from), block_bytes, &mut spans);
        let version = if answer.log_index > 0 { attr.data_version } else { 0 };
        Some((List { version, size: attr.size, map, bytes, at: Instant::now() }, spans))
    }
}
