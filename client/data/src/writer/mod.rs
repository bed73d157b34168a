//! Writer: takes written bytes into memory, and hands full blocks to the committer.
//!
//! Invariant: written data stays within `buffer_bytes_max`. A write waits for memory, or fails before it is taken.

mod pending;
#[cfg(test)]
mod writer_test;

use crate::buffer_pool::{BufferPool, Memory};
use crate::committer::Committer;
use crate::config::DataConfig;
use crate::file_state::{Continuation, Write};
use crate::files::Files;
use crate::flusher::Flusher;
use crate::inode::Inode;
use crate::layout;
use crate::open_file::OpenFile;
use crate::payload::Payload;
use crate::session_id::SessionId;
use crate::shortage::{FULL_PAUSE, is_lack_of_room};
use crate::slice_ids::SliceIds;
use crate::uploader::Uploader;
use crate::writers::WrittenBy;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::{Meta, MutationContext};
use holdfast_notes::{Edit, kinds};
use holdfast_proto::FsErrno;
use holdfast_proto::limits::FILE_BYTES_MAX;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// How often a writer that waits for memory checks that an upload is running.
const RELIEF_PAUSE: Duration = Duration::from_millis(100);

/// No commit falls inside an appending write(2) of up to so many bytes.
pub const WHOLE_APPEND_BYTES_MAX: usize = 1 << 20;

/// Lets flushes go on when an appending request has ended, in whichever way.
struct AppendGuard<'a>(&'a Inode);

impl Drop for AppendGuard<'_> {
    fn drop(&mut self) {
        self.0.state.lock().append_request_ended();
        self.0.progress.notify_waiters();
    }
}

/// How the write(2) goes on behind a part of an append of `len` bytes, which ends at `end` of those.
fn continuation(by: WrittenBy, end: usize, len: usize) -> Option<Continuation> {
    if end < len {
        return (len <= WHOLE_APPEND_BYTES_MAX).then_some(Continuation::NextPart);
    }
    let WrittenBy::Call { rest, .. } = by else { return None };
    Continuation::of_rest(rest, || tokio::time::Instant::now().into_std())
}

pub struct Writer {
    meta: Meta,
    config: Arc<DataConfig>,
    files: Arc<Files>,
    slice_ids: Arc<SliceIds>,
    uploader: Arc<Uploader>,
    committer: Arc<Committer>,
    flusher: Arc<Flusher>,
    pool: BufferPool,
    /// Most bytes that a write takes in one step.
    part_max: u32,
}

impl Writer {
    pub(crate) fn new(
        files: &Arc<Files>,
        config: &Arc<DataConfig>,
        slice_ids: &Arc<SliceIds>,
        uploader: &Arc<Uploader>,
        committer: &Arc<Committer>,
        flusher: &Arc<Flusher>,
    ) -> Self {
        // At least two blocks, so that one can be uploaded while another is written.
        let pool = BufferPool::new(config.buffer_bytes_max.max(2 * config.block_bytes as usize));
        let part_max = (pool.bytes_max() / 2).min(config.block_bytes as usize) as u32;
        Writer {
            meta: files.meta().clone(),
            config: config.clone(),
            files: files.clone(),
            slice_ids: slice_ids.clone(),
            uploader: uploader.clone(),
            committer: committer.clone(),
            flusher: flusher.clone(),
            pool,
            part_max,
        }
    }

    pub fn slice_ids(&self) -> &SliceIds {
        &self.slice_ids
    }

    /// The memory of written data.
    pub(crate) fn pool(&self) -> &BufferPool {
        &self.pool
    }

    /// Buffers `data`, and returns its offset. Waits while the buffers are full. Starts to upload full blocks.
    ///
    /// Without an `offset` (O_APPEND), the data goes behind the end of the file, where this mount knows it. If others
    /// have moved the end, the commit moves the data.
    pub async fn write(
        &self,
        cx: MutationContext<'_>,
        file: &OpenFile,
        offset: Option<u64>,
        data: Payload,
        by: WrittenBy,
    ) -> Result<u64, ClientError> {
        if data.is_empty() {
            return Ok(offset.unwrap_or_else(|| file.size()));
        }
        self.flusher.start_timer();
        file.wrote.store(true, Relaxed);
        let place = match offset {
            Some(offset) => self.take(cx, &file.inode, offset, None, &data, by).await.map(|()| offset),
            None => self.take_at_end(cx, &file.inode, &data, by).await,
        }?;
        drop(data);
        self.bound_slices(&file.inode).await.map(|()| place)
    }

    /// Takes `data` into memory, behind the end of the file. Returns its offset. Others may append as well: then the
    /// commit finds the place.
    async fn take_at_end(
        &self,
        cx: MutationContext<'_>,
        inode: &Arc<Inode>,
        data: &Payload,
        by: WrittenBy,
    ) -> Result<u64, ClientError> {
        let _turn = inode.appends.lock().await;
        let offset = inode.state.lock().append_begins();
        let _appending = AppendGuard(inode);
        // An earlier process of the mount may have taken it, or a part of it.
        let taken = cx
            .request
            .and_then(|request| request.earlier::<kinds::Appended>(0))
            .map_or(0, |earlier| data.len().min(earlier.len as usize));
        self.take(cx, inode, offset, Some(taken), data, by).await?;
        Ok(offset.saturating_sub(taken as u64))
    }

    /// Takes `data` into memory. `appended`: with O_APPEND, its first bytes that were taken before, and are skipped.
    async fn take(
        &self,
        cx: MutationContext<'_>,
        inode: &Arc<Inode>,
        offset: u64,
        appended: Option<usize>,
        data: &Payload,
        by: WrittenBy,
    ) -> Result<(), ClientError> {
        inode.check()?;
        let skipped = appended.unwrap_or(0);
        let len = data.len() - skipped;
        let end = offset.checked_add(len as u64).filter(|end| *end <= FILE_BYTES_MAX);
        end.ok_or(ClientError::Refused(FsErrno::FBig))?;
        self.slice_ids.check_left()?;
        for part in layout::split(offset, len, self.part_max) {
            let memory = self.memory(cx, part.len).await?;
            cx.check_cancelled()?;
            // Under a lost session, the data shares the fate of what was written before.
            let session = cx.session.map_or_else(|| SessionId::of(&self.meta), SessionId::new);
            let in_data = skipped + part.at..skipped + part.at + part.len as usize;
            let progress = appended.and_then(|_| {
                let (key, len) = (cx.request?.key::<kinds::Appended>(0)?, in_data.end as u64);
                Some(move |edit: &mut Edit| edit.put(key, &kinds::Appended { len }))
            });
            let appends = appended.is_some();
            let continuation = appended.and_then(|_| continuation(by, in_data.end, data.len()));
            let jobs = inode.change_with(progress, |state| {
                data.with(|bytes| {
                    let bytes = &bytes[in_data];
                    let write = Write { part, bytes, memory, session, appends, continuation, by, at: Instant::now() };
                    state.written(write, || self.files.moment(), || self.slice_ids.next(session))
                })
            })?;
            self.files.known_deaths.forget(by.process());
            self.committer.start_uploads(inode, jobs);
        }
        Ok(())
    }

    /// Commits the many small slices of random writes before they become too many.
    async fn bound_slices(&self, inode: &Arc<Inode>) -> Result<(), ClientError> {
        let (count, is_flushing) = {
            let state = inode.state.lock();
            if state.is_within_append() {
                return Ok(());
            }
            (state.dirty().count(), state.is_flushing())
        };
        if count >= self.config.tuning.slices_max {
            // This write is taken, and the next one is refused.
            return self
                .flusher
                .flush_inode(inode)
                .await
                .err()
                .filter(|error| !is_lack_of_room(error))
                .map_or(Ok(()), Err);
        }
        if count >= self.config.tuning.slices_max / 4 && !is_flushing {
            self.flusher.flush_in_background(inode);
        }
        Ok(())
    }

    /// Waits for `len` bytes of memory. Uploads free it. If none is running, partial blocks are uploaded.
    ///
    /// # Errors
    /// `Object`: the store refuses uploads, or has accepted nothing for `memory_wait_max`.
    async fn memory(&self, cx: MutationContext<'_>, len: u32) -> Result<Memory, ClientError> {
        if let Some(memory) = self.pool.try_take(len) {
            return Ok(memory);
        }
        let mut deadline = Instant::now() + self.config.tuning.memory_wait_max;
        let mut take = std::pin::pin!(self.pool.take(len));
        loop {
            // Sealing makes small objects, so it happens only if nothing else frees memory.
            if !self.committer.has_running_uploads() {
                self.relieve();
            }
            if let Ok(memory) = tokio::time::timeout(RELIEF_PAUSE, &mut take).await {
                return memory;
            }
            cx.check_cancelled()?;
            if let Some(refusal) = self.uploader.store_refusal() {
                return Err(refusal);
            } else if self.config.waits || self.uploader.is_uploading() {
                deadline = Instant::now() + self.config.tuning.memory_wait_max;
            } else if Instant::now() >= deadline {
                tracing::error!("write buffers are full, and the object store takes nothing: writing fails");
                return Err(ClientError::store("write buffers are full and cannot be uploaded"));
            }
        }
    }

    /// Uploads all data in memory, of all inodes.
    fn relieve(&self) {
        for inode in self.files.all() {
            self.committer.seal(&inode, u64::MAX, 0);
        }
    }

    /// Whether a write must call `check_shortage`.
    pub fn was_short(&self) -> bool {
        self.committer.was_short() || self.uploader.refused_at().is_some() || self.uploader.stage_refusal().is_some()
    }

    /// # Errors
    /// ENOSPC: the disks of the nodes are full. Or the store still refuses data that waits.
    pub async fn check_shortage(&self, ino: Ino) -> Result<(), ClientError> {
        self.committer.check_room(ino).await?;
        let refused = self.uploader.refused_at();
        let mut waiting = if refused.is_some() { self.files.all() } else { Vec::new() };
        waiting.retain(|inode| inode.state.lock().dirty().has_failed());
        if waiting.is_empty() || refused.is_some_and(|at| at.elapsed() >= FULL_PAUSE) {
            futures::future::join_all(waiting.iter().map(|inode| self.flusher.flush_inode(inode))).await;
            self.uploader.forget_refusal(refused);
        }
        self.uploader.store_refusal().or_else(|| self.uploader.stage_refusal()).map_or(Ok(()), Err)
    }
}
