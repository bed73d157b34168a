//! Lack of room is a passing state. The cluster commits accepted data beyond its limits. Data that the store
//! refuses, for lack of room or any other reason, waits here. So it does after its file is closed. New writes are
//! refused meanwhile.

use super::Data;
use super::chunk_writer::{Batch, Removal, Uploads};
use super::inode::{Inode, State};
use holdfast_blocks::keys::{BlockName, slice_blocks};
use holdfast_blocks::object::ObjectError;
use holdfast_common::error::ClientError;
use holdfast_daemon::task;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::{FsErrno, pb};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::OwnedMutexGuard;

/// Between two attempts at a full store.
pub(super) const FULL_PAUSE: Duration = Duration::from_millis(500);

/// The files that count together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Limit {
    /// As `Attr.quota`. 0: all of the volume.
    Quota(u64),
    /// Those of this user or this group.
    Owners((u32, u32)),
}

#[derive(Default)]
pub(super) struct Shortage {
    /// The writers look for room before they write.
    pub has_ledger: AtomicBool,
    /// The cluster has refused a commit.
    pub at_cluster: AtomicBool,
    /// When the store last refused a block, and why.
    at_store: Mutex<Option<(Instant, ClientError)>>,
}

/// Unsaved slices that a truncation or a hole is about to remove. Nothing is committed meanwhile.
pub struct Cut {
    inode: Arc<Inode>,
    /// For a truncation: the size that the cluster gets now. The commit of what stays adds the rest.
    pub size: u64,
    removal: Removal,
    _turn: OwnedMutexGuard<()>,
}

pub(super) fn is_lack_of_room(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(FsErrno::NoSpc | FsErrno::DQuot))
}

/// Whether the rules of the cluster refuse the data for good.
pub(super) fn is_final(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(_)) && !is_lack_of_room(error)
}

fn for_program(error: ObjectError) -> ClientError {
    if error.is_full() { FsErrno::NoSpc.into() } else { error.into() }
}

impl State {
    /// As `Cut::size`. None: what stays could not be committed in its place, or would give the file another size.
    fn size_for(&self, removal: &Removal) -> Option<u64> {
        let ((end, appends), Range { start, end: range_end }) = (self.dirty.after(removal)?, removal.range.clone());
        if range_end != u64::MAX {
            let keeps_appends = !appends || range_end <= self.size;
            return (keeps_appends && self.size.max(end) == self.size_now()).then_some(self.size);
        }
        match end == start {
            true => (!appends || !self.is_displaced()).then_some(start.min(self.size)),
            false => (!appends).then_some(start),
        }
    }

    fn growth_under(&self, limit: Limit) -> u64 {
        let counts = match limit {
            Limit::Quota(quota) => quota == 0 || self.quota == quota,
            Limit::Owners((uid, gid)) => self.owners.0 == uid || self.owners.1 == gid,
        };
        if counts { self.size_now() - self.size } else { 0 }
    }
}

impl<M: MetaApi> Data<M> {
    /// The caller keeps to the volume's limits. So the cluster need not.
    pub fn trust_writers(&self) {
        self.shortage.has_ledger.store(true, Relaxed);
    }

    /// Uncommitted growth of open files, bytes.
    pub fn growth_under(&self, limit: Limit) -> u64 {
        self.all_inodes().iter().map(|inode| inode.state.lock().growth_under(limit)).fold(0, u64::saturating_add)
    }

    /// Commits that growth, as far as possible. Its writers hear of a failure at their own flush.
    pub async fn commit_under(&self, limit: Limit) {
        let inodes = self.all_inodes();
        let grown = inodes.iter().filter(|inode| inode.state.lock().growth_under(limit) > 0);
        futures::future::join_all(grown.map(|inode| self.flush_inode(inode))).await;
    }

    /// Whether a write must call `check_shortage`.
    pub fn was_short(&self) -> bool {
        self.shortage.at_cluster.load(Relaxed)
            || self.shortage.at_store.lock().is_some()
            || self.stage_refusal().is_some()
    }

    /// # Errors
    /// ENOSPC: the disks of the nodes are full. Or the store still refuses data that waits.
    pub async fn check_shortage(&self, ino: u64) -> Result<(), ClientError> {
        if self.shortage.at_cluster.load(Relaxed) {
            // Only full nodes refuse a commit of nothing.
            match self.meta.mutate(&own_creds(), pb::CommitWriteOp { ino, ..Default::default() }).await {
                Err(error) if is_lack_of_room(&error) => return Err(error),
                _ => self.shortage.at_cluster.store(false, Relaxed),
            }
        }
        let refused = self.shortage.at_store.lock().as_ref().map(|(at, _)| *at);
        let mut waiting = if refused.is_some() { self.all_inodes() } else { Vec::new() };
        waiting.retain(|inode| inode.state.lock().dirty.has_failed());
        if waiting.is_empty() || refused.is_some_and(|at| at.elapsed() >= FULL_PAUSE) {
            futures::future::join_all(waiting.iter().map(|inode| self.flush_inode(inode))).await;
            self.shortage.at_store.lock().take_if(|(at, _)| Some(*at) == refused);
        }
        self.store_refusal().or_else(|| self.stage_refusal()).map_or(Ok(()), Err)
    }

    /// Why the store has just refused a block.
    pub(super) fn store_refusal(&self) -> Option<ClientError> {
        let refused = self.shortage.at_store.lock().clone();
        refused.filter(|(at, _)| at.elapsed() < FULL_PAUSE).map(|(_, error)| error)
    }

    /// Why the store refuses blocks of `--writeback`.
    pub(super) fn stage_refusal(&self) -> Option<ClientError> {
        self.blocks.store.memory_stage.as_ref()?.refusal().map(for_program)
    }

    /// Whether a commit would name such a block.
    pub(super) fn names_stuck_block(&self, batch: &Batch) -> bool {
        let Some(stage) = self.blocks.store.memory_stage.as_ref().filter(|stage| stage.is_stuck()) else {
            return false;
        };
        let names = |slice: &pb::Piece| slice_blocks(slice.slice_id, slice.slice_len, self.config.block_bytes);
        batch.slices.iter().flat_map(names).any(|name| stage.has(name))
    }

    pub(super) fn upload_error(&self, error: ObjectError) -> ClientError {
        let is_refusal = !error.is_outage();
        let error = for_program(error);
        if is_refusal {
            *self.shortage.at_store.lock() = Some((Instant::now(), error.clone()));
        }
        error
    }

    /// The flush before a range of a file is removed. Data in that range need not be saved. Call `cut` afterwards.
    ///
    /// # Errors
    /// As `flush_ino`.
    pub async fn flush_for_cut(&self, ino: u64, range: Range<u64>) -> Result<Option<Cut>, ClientError> {
        self.compact_after_cut(ino, range.clone());
        let Some(inode) = self.inode(ino) else { return Ok(None) };
        let removal = Removal { range, through: inode.state.lock().dirty.last_seq() };
        let error = match self.flush_inode(&inode).await {
            Err(error) if is_lack_of_room(&error) && inode.check().is_ok() => error,
            flushed => return flushed.map(|_| None),
        };
        let _turn = inode.commits.clone().lock_owned().await;
        self.meta.query(&own_creds(), pb::GetattrQuery { ino }).await?.reply.attr.inspect(|attr| self.observe(attr));
        let size = inode.state.lock().size_for(&removal).ok_or(error)?;
        Ok(Some(Cut { inode, size, removal, _turn }))
    }

    pub async fn cut(&self, cut: Option<Cut>) {
        let Some(Cut { inode, removal, _turn, .. }) = cut else { return };
        let cut = Box::pin(self.remove_dirty(&inode, &removal)).await;
        let unnamed = cut.unwrap_or_else(|error| inode.give_up(&error, |state| state.is_dirty()));
        Box::pin(self.delete_unnamed(&unnamed)).await;
    }

    async fn remove_dirty(&self, inode: &Inode, removal: &Removal) -> Result<Vec<BlockName>, ClientError> {
        // Other flushes begin uploads meanwhile.
        loop {
            let _refused = self.wait_uploaded(inode, removal.through).await;
            let parted = inode.state.lock().dirty.parted(removal);
            let bytes = futures::future::try_join_all(parted.iter().map(|(_, block)| self.blocks.get(*block))).await?;
            let unnamed = inode.change(|state| {
                if state.dirty.uploads(removal.through) == Uploads::Running || state.dirty.parted(removal) != parted {
                    return None;
                }
                parted.iter().for_each(|(_, block)| self.blocks.cache.remove(block.id));
                let unnamed = state.dirty.cut(removal, parted.into_iter().zip(bytes).collect());
                self.rebase(state);
                state.late = state.late.and(Some(state.base));
                state.slices_removed();
                state.dirty_since.take_if(|_| state.dirty.is_empty());
                Some(unnamed)
            });
            if let Some(unnamed) = unnamed {
                return Ok(unnamed);
            }
        }
    }

    pub(super) fn tend_closed(self: &Arc<Self>, inode: &Arc<Inode>) {
        let (data, inode) = (self.clone(), inode.clone());
        task::spawn(async move {
            if let Ok(_turn) = inode.flush_turn.try_lock() {
                data.save_closed(&inode).await;
            }
        });
    }

    /// Tries again to save a file that is closed. Its removal ends that.
    async fn save_closed(&self, inode: &Arc<Inode>) {
        let asked = self.meta.query(&own_creds(), pb::GetattrQuery { ino: inode.ino }).await;
        let saved = match asked.map(|answer| answer.reply.attr.unwrap_or_default()) {
            Ok(pb::Attr { nlink: 0, .. }) | Err(ClientError::Refused(FsErrno::Stale)) => Err(FsErrno::Stale.into()),
            _ => self.flush_inode(inode).await,
        };
        if let Some(error) = saved.err().filter(is_final) {
            self.discard(inode, &error, |state| state.handles == 0 && state.is_dirty()).await;
        }
        self.forget_if_closed(inode);
    }

    /// The last attempt for all such files. False: some data is lost.
    pub async fn save_all_closed(&self) -> bool {
        let mut is_saved = true;
        for inode in self.all_inodes().iter().filter(|inode| inode.is_left_dirty()) {
            self.save_closed(inode).await;
            is_saved &= !inode.is_left_dirty();
            self.discard(inode, &FsErrno::NoSpc.into(), |state| state.is_dirty()).await;
        }
        is_saved
    }
}
