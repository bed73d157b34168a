//! Uploader: makes blocks durable, in the store or on the stage on disk, and remembers whether the store refuses them.
//!
//! Invariant: a block waits on the stage on disk only if it makes its file longer. So the loss of that disk hides no
//! bytes that the store has.

use crate::chunk_writer::{Batch, UploadJob};
use crate::config::DataConfig;
use crate::inode::Inode;
use crate::shortage::{FULL_PAUSE, for_program};
use crate::streams::Streams;
use crate::upload_places::UploadPlaces;
use bytes::Bytes;
use holdfast_blocks::cache::BlockId;
use holdfast_blocks::codec::sums;
use holdfast_blocks::keys::{BlockName, slice_blocks};
use holdfast_blocks::object::{Body, ObjectError};
use holdfast_blocks::read::Blocks;
use holdfast_blocks::staging::disk::{DiskStage, Staged};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_common::wait::Wait;
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Smaller blocks leave the arena for the cache. There they have small pages, which cost more than a copy.
const STAYS_KEPT_BYTES_MIN: usize = 1 << 20;

/// Delay of `Bug::LateUpload`.
const LATE: Duration = Duration::from_millis(300);

pub struct Uploader {
    config: Arc<DataConfig>,
    blocks: Arc<Blocks>,
    places: UploadPlaces,
    streams: Streams,
    /// Written data is in the arena of the notes.
    has_arena: bool,
    /// The last process of the mount has died, perhaps for want of memory, and its data is not saved yet.
    is_recovering: AtomicBool,
    /// When the store last refused a block, and why.
    refusal: Mutex<Option<(Instant, ClientError)>>,
}

impl Uploader {
    pub(crate) fn new(config: Arc<DataConfig>, blocks: Arc<Blocks>, has_arena: bool) -> Uploader {
        Uploader {
            places: UploadPlaces::new(config.uploads_max),
            config,
            blocks,
            streams: Streams::default(),
            has_arena,
            is_recovering: AtomicBool::new(false),
            refusal: Mutex::default(),
        }
    }

    /// Uploads one block. Frees its memory once the block is durable.
    pub(crate) async fn upload(&self, inode: &Arc<Inode>, job: UploadJob) {
        let len = job.bytes.len() as u32;
        let _place = self.places.take(&inode.uploads, len == self.config.block_bytes).await;
        let name = job.id.name(len);
        let (body, crc32c) = sums::seal(job.bytes.clone());
        if bugs::planted(Bug::LateUpload) {
            inode.state.lock().upload_succeeded(&job, crc32c);
            self.blocks.cache.insert(job.id, job.bytes.clone());
            inode.progress.notify_waiters();
            tokio::time::sleep(LATE).await;
        }
        crash_point(Point::UploadBegin);
        let extends = inode.state.lock().is_extended_by(&job);
        let is_staged = extends && self.stage(inode, &job, &body).await;
        if is_staged {
            self.blocks.store.share(name, &body).await;
        }
        let stored = if is_staged {
            Ok(())
        } else {
            self.blocks.store.put(name, body, Some(extends), Some(&inode.uploads.flow)).await
        };
        if let Some(stage) = self.blocks.store.memory_stage.as_ref().filter(|_| !extends) {
            stage.answered(name).await;
        }
        match stored {
            Ok(()) => {
                crash_point(Point::UploadDone);
                self.cache_upload(inode, &job, extends);
                let wanted = inode.change(|state| state.upload_succeeded(&job, crc32c));
                if !wanted {
                    // The slice was dropped during the upload, so no commit refers to this block.
                    self.blocks.cache.remove(job.id);
                    if let Err(error) = self.blocks.store.delete(name).await {
                        tracing::warn!(key = %name, %error, "cannot delete a block that no file needs");
                    }
                }
            }
            Err(error) => {
                let ino = inode.ino.get();
                tracing::error!(ino, key = %name, %error, "upload failed; the data is kept and tried again");
                let error = self.upload_error(error);
                inode.state.lock().upload_failed(job, &error);
            }
        }
    }

    fn cache_upload(&self, inode: &Inode, job: &UploadJob, extends: bool) {
        let streamed_bytes = inode.state.lock().streamed(job.bytes.len() as u64, extends);
        if self.config.caches_uploads
            && !self.is_recovering.load(Relaxed)
            && self.streams.caches(inode.ino, streamed_bytes)
        {
            let is_copied = job.bytes.len() < STAYS_KEPT_BYTES_MIN && self.has_arena;
            self.blocks
                .cache
                .insert(job.id, if is_copied { Bytes::copy_from_slice(&job.bytes) } else { job.bytes.clone() });
        }
    }

    /// The stage on disk, if it takes new blocks.
    fn open_stage(&self) -> Option<&Arc<DiskStage>> {
        self.blocks.store.disk_stage.as_ref().filter(|stage| stage.takes_blocks())
    }

    /// The stage on disk, if blocks wait there or were lost there.
    pub fn busy_stage(&self) -> Option<&DiskStage> {
        self.blocks.store.disk_stage.as_deref().filter(|stage| !stage.is_empty())
    }

    /// Puts a block on the stage. False: upload it.
    async fn stage(&self, inode: &Inode, job: &UploadJob, body: &Body) -> bool {
        let Some(stage) = self.open_stage() else { return false };
        inode.state.lock().staged();
        let name = job.id.name(job.bytes.len() as u32);
        let is_staged = stage.take(Staged { ino: inode.ino.get(), name }, body.clone()).await;
        if is_staged {
            tracing::debug!(ino = inode.ino.get(), "staged a block");
        }
        is_staged
    }

    /// As `DiskStage::has_blocks_of`.
    pub fn has_staged(&self, ino: Ino) -> bool {
        self.busy_stage().is_some_and(|stage| stage.has_blocks_of(ino.get()))
    }

    /// As `DiskStage::drain`. It also fails while the store refuses blocks of the stage in memory.
    pub async fn drain_stage(&self, ino: Option<Ino>) -> Result<(), ClientError> {
        if let Some(stage) = &self.blocks.store.memory_stage {
            stage.inherited_answered().await;
        }
        self.stage_refusal().map_or(Ok(()), Err)?;
        let Some(stage) = &self.blocks.store.disk_stage else { return Ok(()) };
        stage.drain(ino.map(Ino::get)).await.map_err(|error| self.upload_error(error))
    }

    pub(crate) fn block_bytes(&self) -> u32 {
        self.config.block_bytes
    }

    /// Stores a block of a new slice, and returns its checksum.
    pub(crate) async fn put_packed(&self, slice_id: u64, index: u32, block: Bytes) -> Result<u32, ClientError> {
        let name = BlockName { slice_id, index, len: block.len() as u32 };
        let (body, crc32c) = sums::seal(block);
        // Past the stage: these bytes are durable already, and must stay so.
        self.blocks.store.put(name, body, None, None).await?;
        Ok(crc32c)
    }

    /// Deletes the objects of slices that will never be committed. What stays only takes space, and `gc` finds it.
    pub(crate) async fn delete_unnamed(&self, names: &[BlockName]) {
        for name in names {
            if let Err(error) = self.blocks.store.delete(*name).await {
                tracing::warn!(key = %name, %error, "cannot delete a block that no file needs");
                return;
            }
        }
    }

    /// Why the store has just refused a block.
    pub(crate) fn store_refusal(&self) -> Option<ClientError> {
        let refused = self.refusal.lock().clone();
        refused.filter(|(at, _)| at.elapsed() < FULL_PAUSE).map(|(_, error)| error)
    }

    /// Why the store refuses blocks of `--writeback`.
    pub(crate) fn stage_refusal(&self) -> Option<ClientError> {
        self.blocks.store.memory_stage.as_ref()?.refusal().map(for_program)
    }

    /// Whether a commit would name such a block.
    pub(crate) fn names_stuck_block(&self, batch: &Batch) -> bool {
        let Some(stage) = self.blocks.store.memory_stage.as_ref().filter(|stage| stage.is_stuck()) else {
            return false;
        };
        let names = |slice: &pb::Piece| slice_blocks(slice.slice_id, slice.slice_len, self.config.block_bytes);
        batch.slices.iter().flat_map(names).any(|name| stage.has(name))
    }

    fn upload_error(&self, error: ObjectError) -> ClientError {
        let is_refusal = !error.is_outage();
        let error = for_program(error);
        if is_refusal {
            *self.refusal.lock() = Some((Instant::now(), error.clone()));
        }
        error
    }

    /// As `Store::is_uploading`.
    pub fn is_uploading(&self) -> bool {
        self.blocks.store.is_uploading()
    }

    /// As `Store::stall`.
    pub fn stall(&self) -> Option<Wait> {
        self.blocks.store.stall()
    }

    /// Keeps a block of `put_packed` in the cache, if uploads stay there.
    pub(crate) fn cache_copy(&self, id: BlockId, block: &[u8]) {
        if self.config.caches_uploads {
            self.blocks.cache.insert(id, Bytes::copy_from_slice(block));
        }
    }

    /// When the store last refused a block, unless that was forgotten.
    pub(crate) fn refused_at(&self) -> Option<Instant> {
        self.refusal.lock().as_ref().map(|(at, _)| *at)
    }

    /// A later refusal stays.
    pub(crate) fn forget_refusal(&self, refused_at: Option<Instant>) {
        self.refusal.lock().take_if(|(at, _)| Some(*at) == refused_at);
    }

    /// As `Streams::note_read`.
    pub(crate) fn note_read(&self, ino: Ino) {
        self.streams.note_read(ino);
    }

    /// Meanwhile, no uploaded block stays in the cache.
    pub(crate) fn set_recovering(&self, is_recovering: bool) {
        self.is_recovering.store(is_recovering, Relaxed);
    }

    pub(crate) fn is_recovering(&self) -> bool {
        self.is_recovering.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_blocks::BlockStore;
    use holdfast_blocks::cache::memory::MemCache;
    use holdfast_blocks::object::{Cause, refusing};
    use holdfast_proto::FsErrno;

    #[test]
    fn a_full_store_is_enospc_until_it_is_forgotten_and_an_outage_is_no_refusal() {
        let store = BlockStore::from(refusing(String::new()));
        let blocks = Arc::new(Blocks::new(store, Box::new(MemCache::new(0))));
        let uploader = Uploader::new(Arc::default(), blocks, false);
        assert_eq!(uploader.upload_error(ObjectError::unavailable("the store is full: ")).errno(), FsErrno::Io);
        assert_eq!(uploader.refused_at(), None);
        assert_eq!(uploader.upload_error(ObjectError::new(Cause::Full, "")), FsErrno::NoSpc.into());
        uploader.forget_refusal(None);
        assert!(uploader.refused_at().is_some());
        uploader.forget_refusal(uploader.refused_at());
        assert_eq!(uploader.store_refusal(), None);
    }
}
