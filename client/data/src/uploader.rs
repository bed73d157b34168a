//! Takes written bytes into memory, within the bound, and uploads full blocks in parallel.
//!
//! Invariant: a block waits on the stage on disk only if it makes its file longer. So the loss of that disk hides no
//! bytes that the store has.

use super::buffer_pool::Memory;
use super::chunk_writer::{UploadJob, Writer};
use super::inode::Inode;
use super::payload::Payload;
use super::shortage::is_lack_of_room;
use super::{Data, OpenFile, WrittenBy, layout};
use bytes::Bytes;
use holdfast_blocks::codec::sums;
use holdfast_blocks::object::Body;
use holdfast_blocks::staging::disk::{DiskStage, Staged};
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_daemon::task;
use holdfast_meta::{MetaApi, cancellation, pinned};
use holdfast_notes::{Edit, kinds, request};
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::limits::FILE_BYTES_MAX;
use holdfast_proto::{FsErrno, slice_id};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// How often a writer that waits for memory checks that an upload is running.
const RELIEF_PAUSE: Duration = Duration::from_millis(100);
/// Slice ids that are left for writes that are running when a mount has used up the others.
const SLICE_IDS_SPARE: u64 = 1 << 20;
/// A client skips fewer than so many thousands of slice ids, each a directory of the bucket. Three quarters are left.
const SKIPPED_THOUSANDS: u64 = slice_id::STAGED / 4 / 1000;
/// Slice ids are noted as used so many at a time. The next process of the mount skips the rest.
const SLICE_IDS_NOTED: u64 = 256;
/// Smaller blocks leave the arena for the cache. There they have small pages, which cost more than a copy.
const STAYS_KEPT_BYTES_MIN: usize = 1 << 20;

/// Delay of `Bug::LateUpload`.
const LATE: Duration = Duration::from_millis(300);

impl<M: MetaApi> Data<M> {
    /// Takes `data` into memory, behind the end of the file. Returns its offset. Others may append as well: then the
    /// commit finds the place.
    pub(super) async fn take_at_end(
        &self,
        inode: &Arc<Inode>,
        data: &Payload,
        by: WrittenBy,
    ) -> Result<u64, ClientError> {
        let _turn = inode.appends.lock().await;
        let offset = inode.state.lock().size_now();
        // An earlier process of the mount may have taken it, or a part of it.
        let taken = request::earlier::<kinds::Appended>(0).map_or(0, |earlier| data.len().min(earlier.len as usize));
        self.take(inode, (offset, Some(taken)), data, by).await?;
        Ok(offset.saturating_sub(taken as u64))
    }

    /// Takes `data` into memory. `appended`: with O_APPEND, its first bytes that were taken before, and are skipped.
    pub(super) async fn take(
        &self,
        inode: &Arc<Inode>,
        (offset, appended): (u64, Option<usize>),
        data: &Payload,
        by: WrittenBy,
    ) -> Result<(), ClientError> {
        inode.check()?;
        let skipped = appended.unwrap_or(0);
        let len = data.len() - skipped;
        let end = offset.checked_add(len as u64).filter(|end| *end <= FILE_BYTES_MAX);
        end.ok_or(ClientError::Refused(FsErrno::FBig))?;
        let ids = if self.open_stage().is_some() { slice_id::STAGED } else { slice_id::ENCODED };
        if self.slice_next.load(Relaxed) > ids - SLICE_IDS_SPARE {
            return Err(ClientError::Unavailable("this mount has used up its slice ids: mount again".into()));
        }
        for part in layout::split(offset, len, self.part_max) {
            let memory = self.memory(part.len).await?;
            cancellation::check()?;
            // Under a lost session, the data shares the fate of what was written before.
            let session = pinned::session().unwrap_or_else(|| self.meta.session());
            let writer = Writer { session, appends: appended.is_some() };
            let in_data = skipped + part.at..skipped + part.at + part.len as usize;
            let progress = appended.and_then(|_| {
                let (key, len) = (request::key::<kinds::Appended>(0)?, in_data.end as u64);
                Some(move |edit: &mut Edit| edit.put(key, &kinds::Appended { len }))
            });
            let jobs = inode.change_with(progress, |state| {
                state.loss.clone().map_or(Ok(()), Err)?;
                if state.dirty.is_empty() {
                    self.rebase(state);
                }
                state.dirty_since.get_or_insert_with(Instant::now);
                let start = offset + part.at as u64;
                state.note_source(start..start + u64::from(part.len), by);
                state.wrote();
                let new_id = || self.slice_id(writer.session);
                let jobs = data.with(|bytes| state.dirty.write(&part, &bytes[in_data], memory, writer, new_id));
                state.writers.wrote(by.process(), state.dirty.last_seq());
                Ok::<_, ClientError>(jobs)
            })?;
            self.start_uploads(inode, jobs);
        }
        self.bound_slices(inode).await
    }

    /// Call it before the first write. Copies of a cluster can give out the same session number, and two such sessions
    /// must still name their objects differently.
    pub fn randomize_slice_ids(&self) {
        if !bugs::planted(Bug::ReusedIds) {
            self.slice_next.store(1 + random::number() % SKIPPED_THOUSANDS * 1000, Relaxed);
        }
    }

    /// A new slice id. It contains the session, so it is unique in the cluster.
    pub(super) fn slice_id(&self, session: u64) -> u64 {
        let format = if self.config.has_frames { slice_id::ENCODED } else { 0 };
        let staged = if self.open_stage().is_some() { slice_id::STAGED } else { 0 };
        let (counter, mut unused) = (self.slice_next.fetch_add(1, Relaxed), self.slices_unused.lock());
        if counter >= *unused {
            *unused = counter + SLICE_IDS_NOTED;
            self.notes.put(kinds::ONLY, &kinds::SliceIds { unused: *unused });
        }
        slice_id::new(session, counter | format | staged)
    }

    /// Commits the many small slices of random writes before they become too many.
    async fn bound_slices(&self, inode: &Arc<Inode>) -> Result<(), ClientError> {
        let (count, flushes) = {
            let state = inode.state.lock();
            (state.dirty.count(), state.flushes)
        };
        if count >= self.tuning.slices_max {
            // This write is taken, and the next one is refused.
            return self.flush_inode(inode).await.err().filter(|error| !is_lack_of_room(error)).map_or(Ok(()), Err);
        }
        if count >= self.tuning.slices_max / 4 && flushes == 0 {
            self.flush_in_background(inode);
        }
        Ok(())
    }

    /// Waits for `len` bytes of memory. Uploads free it. If none is running, partial blocks are uploaded.
    ///
    /// # Errors
    /// `Object`: the store refuses uploads, or has accepted nothing for `memory_wait_max`.
    async fn memory(&self, len: u32) -> Result<Memory, ClientError> {
        if let Some(memory) = self.pool.try_take(len) {
            return Ok(memory);
        }
        let mut deadline = Instant::now() + self.tuning.memory_wait_max;
        let mut take = std::pin::pin!(self.pool.take(len));
        loop {
            // Sealing makes small objects, so it happens only if nothing else frees memory.
            if self.uploading.load(Relaxed) == 0 {
                self.relieve();
            }
            if let Ok(memory) = tokio::time::timeout(RELIEF_PAUSE, &mut take).await {
                return memory;
            }
            if let Some(refusal) = self.store_refusal() {
                return Err(refusal);
            } else if self.config.waits || self.blocks.store.is_uploading() {
                deadline = Instant::now() + self.tuning.memory_wait_max;
            } else if Instant::now() >= deadline {
                tracing::error!("write buffers are full, and the object store takes nothing: writing fails");
                return Err(ClientError::store("write buffers are full and cannot be uploaded"));
            }
        }
    }

    /// Uploads all data in memory, of all inodes.
    fn relieve(&self) {
        for inode in self.all_inodes() {
            let jobs =
                inode.change(|state| state.dirty.seal(state.dirty.last_seq(), 0, |session| self.slice_id(session)));
            self.start_uploads(&inode, jobs);
        }
    }

    pub(super) fn start_uploads(&self, inode: &Arc<Inode>, jobs: Vec<UploadJob>) {
        for job in jobs {
            let Some(data) = self.me.upgrade() else { return };
            self.uploading.fetch_add(1, Relaxed);
            let inode = inode.clone();
            task::spawn(async move {
                inode.uploader.flow.scope(data.upload(&inode, job)).await;
                data.uploading.fetch_sub(1, Relaxed);
                inode.progress.notify_waiters();
                data.commit_in_background(&inode);
            });
        }
    }

    /// Uploads one block. Frees its memory once the block is durable.
    async fn upload(&self, inode: &Arc<Inode>, job: UploadJob) {
        let len = job.bytes.len() as u32;
        let _place = self.upload_places.take(&inode.uploader, len == self.config.block_bytes).await;
        let name = job.id.name(len);
        let (body, crc32c) = sums::seal(job.bytes.clone());
        if bugs::planted(Bug::LateUpload) {
            inode.state.lock().dirty.stored(job.seq, job.id, len, crc32c);
            self.blocks.cache.insert(job.id, job.bytes.clone());
            inode.progress.notify_waiters();
            tokio::time::sleep(LATE).await;
        }
        crash_point(Point::UploadBegin);
        let extends = {
            let mut state = inode.state.lock();
            state.dirty.start_of(&job).is_some_and(|start| start >= state.size)
        };
        let is_staged = extends && self.stage(inode, &job, &body).await;
        if is_staged {
            self.blocks.store.share(name, &body).await;
        }
        let stored = if is_staged { Ok(()) } else { self.blocks.store.put_as(name, body, Some(extends)).await };
        if let Some(stage) = self.blocks.store.memory_stage.as_ref().filter(|_| !extends) {
            stage.answered(name).await;
        }
        match stored {
            Ok(()) => {
                crash_point(Point::UploadDone);
                self.cache_upload(inode, &job, extends);
                let wanted = inode.change(|state| state.dirty.stored(job.seq, job.id, len, crc32c));
                if !wanted {
                    // The slice was dropped during the upload, so no commit refers to this block.
                    self.blocks.cache.remove(job.id);
                    if let Err(error) = self.blocks.store.delete(name).await {
                        tracing::warn!(key = %name, %error, "cannot delete a block that no file needs");
                    }
                }
            }
            Err(error) => {
                tracing::error!(ino = inode.ino, key = %name, %error, "upload failed; the data is kept and tried again");
                let error = self.upload_error(error);
                inode.state.lock().dirty.failed(job, &error);
            }
        }
    }

    fn cache_upload(&self, inode: &Inode, job: &UploadJob, extends: bool) {
        let streamed_bytes = {
            let mut state = inode.state.lock();
            state.streamed_bytes = if extends { state.streamed_bytes + job.bytes.len() as u64 } else { 0 };
            state.streamed_bytes
        };
        if self.config.caches_uploads
            && !self.is_recovering.load(Relaxed)
            && self.streams.caches(inode.ino, streamed_bytes)
        {
            let is_copied = job.bytes.len() < STAYS_KEPT_BYTES_MIN && self.notes.arena().is_some();
            self.blocks
                .cache
                .insert(job.id, if is_copied { Bytes::copy_from_slice(&job.bytes) } else { job.bytes.clone() });
        }
    }

    /// The stage on disk, if it takes new blocks.
    fn open_stage(&self) -> Option<&Arc<DiskStage>> {
        self.config.stage.as_ref().filter(|stage| stage.takes_blocks())
    }

    /// The stage on disk, if blocks wait there or were lost there.
    pub fn busy_stage(&self) -> Option<&DiskStage> {
        self.config.stage.as_deref().filter(|stage| !stage.is_empty())
    }

    /// Puts a block on the stage. False: upload it.
    async fn stage(&self, inode: &Inode, job: &UploadJob, body: &Body) -> bool {
        let Some(stage) = self.open_stage() else { return false };
        inode.state.lock().has_staged = true;
        let name = job.id.name(job.bytes.len() as u32);
        let is_staged = stage.take(Staged { ino: inode.ino, name }, body.clone()).await;
        if is_staged {
            tracing::debug!(ino = inode.ino, "staged a block");
        }
        is_staged
    }

    /// Waits until the cluster has the commits of a file's staged blocks. From then on, they survive a crash.
    pub async fn secure_staged(&self, file: &OpenFile) -> Result<(), ClientError> {
        let has_staged = file.inode.state.lock().has_staged;
        if has_staged { self.meta.barrier().await } else { Ok(()) }
    }

    /// As `DiskStage::has_blocks_of`.
    pub fn has_staged(&self, ino: u64) -> bool {
        self.busy_stage().is_some_and(|stage| stage.has_blocks_of(ino))
    }

    /// As `DiskStage::drain`. It also fails while the store refuses blocks of the stage in memory.
    pub async fn drain_stage(&self, ino: Option<u64>) -> Result<(), ClientError> {
        if let Some(stage) = &self.blocks.store.memory_stage {
            stage.inherited_answered().await;
        }
        self.stage_refusal().map_or(Ok(()), Err)?;
        let Some(stage) = &self.config.stage else { return Ok(()) };
        stage.drain(ino).await.map_err(|error| self.upload_error(error))
    }
}
