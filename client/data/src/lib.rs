//! The bytes of files: maps offsets to chunks, slices and blocks, uploads and then commits them, reads and verifies
//! them. docs/internals/data-path.md explains the whole path.
//!
//! Invariants:
//! - A slice is committed only after all its blocks are durable, or together with its bytes. They are durable in the
//!   store, or with `--stage-size` on a local disk (upload.rs).
//! - Slices of one inode are committed in the order in which they were begun.
//! - A block leaves this module only with the checksum that metadata has.
//! - Dirty data is dropped only with a lasting error to every handle of the file, and an error to its next fsync.

use buffer_pool::BufferPool;
use bytes::Bytes;
use chunk_reader::View;
use holdfast_blocks::BlockStore;
use holdfast_blocks::cache::memory::MemCache;
use holdfast_blocks::object::ObjectStore;
use holdfast_blocks::read::{Blocks, Guesses, Parts};
use holdfast_common::error::ClientError;
use holdfast_common::wait::Wait;
use holdfast_meta::MetaApi;
use holdfast_notes::Notes;
use holdfast_proto::pb;
use inode::Inode;
use parking_lot::Mutex;
use read_ahead::{Bounds, Planner};
use std::collections::HashMap;
use std::fmt;
use std::ops::{Range, RangeInclusive};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use upload_places::UploadPlaces;

pub use config::{DataConfig, Tuning};
pub use inode::Times;
pub use near::{Aim, Near};
pub use payload::Payload;
pub use read_ahead::{Guesser, Reading};
pub use shortage::{Cut, Limit};
pub use shown::Shown;
pub use writers::WrittenBy;

mod announce;
mod buffer_pool;
mod chunk_reader;
mod chunk_writer;
mod commit;
pub mod compact;
mod config;
mod effort;
mod flusher;
mod hand_over;
mod inode;
mod late;
mod layout;
mod loss;
pub mod memory_meta;
mod merge;
mod near;
mod pack;
mod page_bases;
mod patience;
mod payload;
mod pending;
mod proxied;
mod ranges;
mod read_ahead;
mod read_plan;
mod reclaim;
mod renewal;
mod repack;
mod shortage;
mod shown;
mod slice_lists;
mod streams;
mod times;
mod unreported;
mod upload;
mod upload_places;
mod write_time;
mod writers;

#[cfg(test)]
mod fault_test;
#[cfg(test)]
mod model_test;

/// What becomes of data that a flush cannot save. Data that others may overwrite next must go: it may not arrive later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsaved {
    /// The next flush tries again.
    Stays,
    /// It goes if this handle has written some of it, and the rules of the cluster refuse it.
    GoesIfOwn,
    /// It goes. But a mount waits for a store that refuses it, and a library waits for room for some time.
    Goes,
}

/// One open of a file. `Data::open` makes it, and `Data::release` takes it back.
pub struct OpenFile {
    pub ino: u64,
    inode: Arc<Inode>,
    /// The directory of the file at the open. 0: it has names in several.
    dir: u64,
    read_bytes: AtomicU64,
    lone_pages_count: AtomicU64,
    /// There were writes through this handle since its last successful flush.
    wrote: AtomicBool,
    /// When a close last failed to save those writes, by the cluster's clock.
    close_failed_at: Mutex<Option<pb::TimeSpec>>,
}

impl OpenFile {
    pub fn dir(&self) -> u64 {
        self.dir
    }

    /// # Errors
    /// Times that had waited for data were not set, and no fsync has reported it yet.
    pub fn check_times(&self) -> Result<(), ClientError> {
        self.inode.state.lock().times_refused.clone().map_or(Ok(()), Err)
    }
}

impl fmt::Debug for OpenFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenFile").field("ino", &self.ino).finish_non_exhaustive()
    }
}

/// The data path of one mount. All methods may be called from many tasks at once, inside a tokio runtime.
pub struct Data<M: MetaApi> {
    me: Weak<Self>,
    meta: Arc<M>,
    config: DataConfig,
    tuning: Tuning,
    blocks: Arc<Blocks>,
    parts: Arc<Parts>,
    began: Instant,
    planner: Mutex<Planner>,
    guesser: Arc<Guesser<M>>,
    _ends_guesses: DropGuard,
    pool: BufferPool,
    upload_places: UploadPlaces,
    streams: streams::Streams,
    /// Running uploads.
    uploading: AtomicUsize,
    /// Most bytes that a write takes in one step.
    part_max: u32,
    inodes: Mutex<HashMap<u64, Arc<Inode>>>,
    dirty_files: inode::DirtyFiles,
    reclaim_locks: Mutex<Option<renewal::Reclaim>>,
    slice_next: AtomicU64,
    /// What the notes say of `slice_next`.
    slices_unused: Mutex<u64>,
    notes: Notes,
    losses: Arc<loss::Losses>,
    shortage: shortage::Shortage,
    /// The last process of the mount has died, perhaps for want of memory, and its data is not saved yet.
    is_recovering: AtomicBool,
    reclaiming: tokio::sync::Mutex<()>,
    deletion_guard: std::sync::OnceLock<reclaim::DeletionGuard>,
    packing: tokio::sync::Mutex<()>,
    schedule: Mutex<compact::schedule::Schedule>,
    compacting: tokio::sync::Mutex<()>,
    repacking: tokio::sync::Mutex<()>,
    /// When the metadata last had no room for inline data.
    inline_refused: Mutex<Option<Instant>>,
    flusher_started: AtomicBool,
    compaction_limit: std::sync::OnceLock<proxied::CompactionLimit>,
}

impl<M: MetaApi> Data<M> {
    pub fn new(meta: Arc<M>, store: Arc<dyn ObjectStore>, config: DataConfig) -> Arc<Self> {
        Self::with_tuning(meta, store, config, Tuning::default())
    }

    pub fn with_tuning(meta: Arc<M>, store: Arc<dyn ObjectStore>, config: DataConfig, tuning: Tuning) -> Arc<Self> {
        Self::on(meta, BlockStore { disk_stage: config.stage.clone(), ..store.into() }, config, tuning)
    }

    /// The same on a store that may have caches and stages, and may compress and encrypt.
    pub fn on(meta: Arc<M>, store: BlockStore, config: DataConfig, tuning: Tuning) -> Arc<Self> {
        let cache = Box::new(MemCache::new(config.cache_bytes_max));
        // At least two blocks, so that one can be uploaded while another is written.
        let pool = BufferPool::new(config.buffer_bytes_max.max(2 * config.block_bytes as usize));
        let part_max = (pool.bytes_max() / 2).min(config.block_bytes as usize) as u32;
        let (in_group, disk) = (store.leaves_to_group(), store.disk_cache.clone());
        let (disk, blocks) = (disk.filter(|_| !in_group), Arc::new(Blocks::new(store, cache)));
        let (parts, stop) = (Arc::new(Parts::new(blocks.clone())), CancellationToken::new());
        let bounds = Bounds {
            block_bytes: config.block_bytes.into(),
            cache_bytes: config.cache_bytes_max,
            budget_bytes: config.read_ahead_budget(),
            has_disk: disk.is_some(),
        };
        let guesses = Guesses::new(blocks.clone(), parts.clone(), bounds.budget_bytes, stop.clone());
        let guesser = Guesser::new((meta.clone(), config.clone()), (guesses, disk), stop.clone());
        Arc::new_cyclic(|me| Data {
            me: me.clone(),
            notes: meta.notes(),
            losses: Arc::new(loss::Losses::new(meta.notes())),
            shortage: Default::default(),
            is_recovering: AtomicBool::new(false),
            meta,
            tuning,
            parts,
            began: Instant::now(),
            planner: Planner::new(bounds).into(),
            guesser,
            _ends_guesses: stop.drop_guard(),
            blocks,
            pool,
            upload_places: UploadPlaces::new(config.uploads_max),
            streams: Default::default(),
            uploading: AtomicUsize::new(0),
            part_max,
            inodes: Mutex::default(),
            dirty_files: Arc::default(),
            reclaim_locks: Mutex::default(),
            slice_next: AtomicU64::new(1),
            slices_unused: Mutex::default(),
            deletion_guard: std::sync::OnceLock::new(),
            reclaiming: tokio::sync::Mutex::default(),
            packing: tokio::sync::Mutex::default(),
            schedule: Mutex::default(),
            compacting: tokio::sync::Mutex::default(),
            repacking: tokio::sync::Mutex::default(),
            inline_refused: Mutex::default(),
            flusher_started: AtomicBool::new(false),
            compaction_limit: std::sync::OnceLock::new(),
            config,
        })
    }

    /// Makes a handle of `attr.ino`. `attr` must be fresh. Handles of one inode share dirty data.
    pub fn open(&self, attr: &pb::Attr) -> Arc<OpenFile> {
        let mut inodes = self.inodes.lock();
        let new = || {
            let (notes, losses) = (self.notes.clone(), self.losses.clone());
            Arc::new(Inode::new(attr.ino, self.config.block_bytes, notes, losses, self.dirty_files.clone()))
        };
        let inode = inodes.entry(attr.ino).or_insert_with(new).clone();
        {
            let mut state = inode.state.lock();
            state.handles += 1;
            (state.quota, state.owners) = (attr.quota, (attr.uid, attr.gid));
            state.observe(attr);
            if let Some(map) = self.guesser.take_slices(attr.ino, state.version).filter(|_| state.lists.is_empty()) {
                state.lists.insert(map);
            }
        }
        Arc::new(OpenFile {
            ino: attr.ino,
            inode,
            dir: self.meta.directory_of(attr),
            read_bytes: AtomicU64::new(0),
            lone_pages_count: AtomicU64::new(0),
            wrote: false.into(),
            close_failed_at: Mutex::default(),
        })
    }

    /// Buffers `data` at `offset`. Waits while the buffers are full. Starts to upload full blocks.
    pub async fn write(&self, file: &OpenFile, offset: u64, data: Bytes) -> Result<(), ClientError> {
        self.write_by(file, offset, data, false).await
    }

    /// The same. With `kill_priv` the commit clears set-user-ID and set-group-ID.
    pub async fn write_by(
        &self,
        file: &OpenFile,
        offset: u64,
        data: Bytes,
        kill_priv: bool,
    ) -> Result<(), ClientError> {
        self.write_payload(file, Some(offset), data.into(), WrittenBy::Call { kill_priv, process: writers::UNKNOWN })
            .await
            .map(drop)
    }

    /// Buffers `data` behind the end of the file (O_APPEND), where this mount knows it, and returns that offset. If
    /// others have moved the end, the commit moves the data. Needs feature level 1.
    pub async fn append_by(&self, file: &OpenFile, data: Bytes, kill_priv: bool) -> Result<u64, ClientError> {
        self.write_payload(file, None, data.into(), WrittenBy::Call { kill_priv, process: writers::UNKNOWN }).await
    }

    /// `write_by`, or without an offset `append_by`. Returns the offset of the data.
    pub async fn write_payload(
        &self,
        file: &OpenFile,
        offset: Option<u64>,
        data: Payload,
        by: WrittenBy,
    ) -> Result<u64, ClientError> {
        if data.is_empty() {
            return Ok(offset.unwrap_or_else(|| self.size(file)));
        }
        self.start_flusher();
        file.wrote.store(true, Relaxed);
        match offset {
            Some(offset) => self.take(&file.inode, (offset, None), &data, by).await.map(|()| offset),
            None => self.take_at_end(&file.inode, &data, by).await,
        }
    }

    /// Bytes [offset, offset + len) in pieces, fewer at the end of the file. Includes all earlier writes of this mount.
    pub async fn read(&self, file: &OpenFile, offset: u64, len: u32) -> Result<Vec<Bytes>, ClientError> {
        self.read_view(file, offset..offset.saturating_add(len.into()), View::Settled).await
    }

    /// The same for the kernel's pages.
    pub async fn fill(&self, file: &OpenFile, range: Range<u64>) -> Result<Vec<Bytes>, ClientError> {
        self.read_view(file, range, View::Pages).await
    }

    /// Uploads and commits all data written to the inode. Fails if the file has lost data.
    /// Returns the attributes of the last commit, if there was one.
    pub async fn flush(&self, file: &OpenFile) -> Result<Option<pb::Attr>, ClientError> {
        let flushed = self.save(file, Unsaved::Stays).await;
        let refused = file.inode.state.lock().times_refused.take();
        refused.map_or(flushed, Err)
    }

    /// `flush` by inode, for operations that need the server to know all data.
    pub async fn flush_ino(&self, ino: u64) -> Result<(), ClientError> {
        match self.inode(ino) {
            Some(inode) => self.flush_inode(&inode).await.map(drop),
            None => Ok(()),
        }
    }

    /// Inline data as the cluster has it, or the other way round.
    pub(crate) fn crypt_inline<'a>(&self, slices: impl IntoIterator<Item = &'a mut pb::Piece>) {
        self.config.crypt_inline(slices);
    }

    /// Size with uncommitted writes. None if there are none.
    pub fn dirty_size(&self, ino: u64) -> Option<u64> {
        let inode = self.inode(ino)?;
        let state = inode.state.lock();
        (!state.dirty.is_empty()).then(|| state.size_now())
    }

    /// Size of an open file, with uncommitted writes.
    pub fn size(&self, file: &OpenFile) -> u64 {
        file.inode.state.lock().size_now()
    }

    /// The directory whose quota counts an open file. 0: none.
    pub fn quota(&self, file: &OpenFile) -> u64 {
        file.inode.state.lock().quota
    }

    /// Data versions of an open inode, of which the newest is known, and its size with uncommitted writes. Between
    /// those versions, nobody but this mount has changed the data.
    pub fn known(&self, ino: u64) -> Option<(RangeInclusive<u64>, u64)> {
        let inode = self.inode(ino)?;
        let state = inode.state.lock();
        Some((state.own_since..=state.version, state.size_now()))
    }

    /// The versions of `known`, at a moment when no commit of this mount looks like another client's. If newer
    /// attributes have overtaken the answer to a commit, it waits for that answer.
    pub async fn settled_versions(&self, ino: u64) -> Option<RangeInclusive<u64>> {
        let inode = self.inode(ino)?;
        if let Some(versions) = inode.state.lock().settled_versions() {
            return Some(versions);
        }
        let _no_commit = inode.commits.lock().await;
        inode.state.lock().settled_versions()
    }

    /// Newest known data version of an open inode.
    pub fn version(&self, ino: u64) -> Option<u64> {
        Some(self.inode(ino)?.state.lock().version)
    }

    /// Names of the objects of a slice, below the volume's prefix. A hole has none.
    pub fn object_keys(&self, slice: &pb::Piece) -> Vec<String> {
        if slice.slice_id == 0 {
            return Vec::new();
        }
        holdfast_blocks::keys::slice_keys(slice.slice_id, slice.slice_len, self.config.block_bytes)
    }

    /// Attributes arrived. If they are newer, what is known of an older data version is dropped.
    pub fn observe(&self, attr: &pb::Attr) {
        if let Some(inode) = self.inode(attr.ino) {
            inode.state.lock().observe(attr);
        }
    }

    /// Gives a handle back. The last one flushes remaining dirty data. What it cannot save yet stays.
    pub async fn release(&self, file: Arc<OpenFile>) {
        let inode = &file.inode;
        let last = inode.change(|state| {
            state.handles = state.handles.saturating_sub(1);
            if file.wrote.load(Relaxed) {
                state.make_late(self.now());
            }
            state.handles == 0
        });
        if !last {
            return;
        }
        if let Err(error) = self.flush_inode(inode).await
            && shortage::is_final(&error)
        {
            inode.give_up(&error, |state| state.handles == 0 && state.is_dirty());
        }
        self.planner.lock().closed(inode.ino);
        self.guesser.guesses.closed(inode.ino);
        self.compact_after_close(inode.ino);
        self.forget_if_closed(inode);
    }

    fn forget_if_closed(&self, inode: &Inode) {
        let mut inodes = self.inodes.lock();
        let is_released = inode.change(|state| {
            // The file may have been opened meanwhile, and also released.
            if state.handles > 0 || state.is_released {
                return false;
            }
            // What a later handle has written, its own release saves.
            state.is_released = !state.is_dirty();
            state.is_released
        });
        if is_released {
            inodes.remove(&inode.ino);
            inode.progress.notify_waiters();
        }
    }

    /// The next read of the file asks the cluster for its slices, which may have been packed into other objects.
    pub fn forget_slices(&self, ino: u64) {
        self.meta.forget_slices(ino);
        self.guesser.take_slices(ino, 0);
        if let Some(inode) = self.inode(ino) {
            inode.state.lock().lists.forget();
        }
    }

    /// Bytes of a file that this mount has compacted since it opened the file.
    pub fn compacted_bytes(&self, file: &OpenFile) -> u64 {
        file.inode.state.lock().compacted_bytes
    }

    /// Whether the inode has a handle.
    pub fn is_open(&self, ino: u64) -> bool {
        self.inodes.lock().contains_key(&ino)
    }

    /// Memory of written data, bytes.
    pub fn buffered_bytes(&self) -> usize {
        self.pool.used()
    }

    fn inode(&self, ino: u64) -> Option<Arc<Inode>> {
        self.inodes.lock().get(&ino).cloned()
    }

    fn all_inodes(&self) -> Vec<Arc<Inode>> {
        self.inodes.lock().values().cloned().collect()
    }

    fn dirty_inodes(&self) -> Vec<Arc<Inode>> {
        let inos = self.dirty_files.lock().clone();
        inos.into_iter().filter_map(|ino| self.inode(ino)).collect()
    }

    /// As `ObjectStore::is_uploading`.
    pub fn is_uploading(&self) -> bool {
        self.blocks.store.is_uploading()
    }

    /// As `ObjectStore::stall`.
    pub fn stall(&self) -> Option<Wait> {
        self.blocks.store.stall()
    }

    /// As `DataConfig::waits`.
    pub fn waits(&self) -> bool {
        self.config.waits
    }
}
