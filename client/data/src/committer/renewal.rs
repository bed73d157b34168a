//! Unsaved data outlives its session. The cluster takes only slices of the live session, so the data gets new slices,
//! and its stored blocks are copied.
//!
//! Invariant: such data is late, and is committed only after its writers' locks were reclaimed.

use crate::fetcher::Fetcher;
use crate::inode::Inode;
use crate::session_id::SessionId;
use crate::slice_ids::SliceIds;
use crate::uploader::Uploader;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::read::Block;
use holdfast_common::error::ClientError;
use holdfast_daemon::task;
use holdfast_meta::MetaApi;
use parking_lot::Mutex;
use std::sync::Arc;

/// Each needs the memory of a block.
const COPIES_AT_ONCE: usize = 4;

/// Reclaims the locks of lost sessions, and discards the data of those who have lost one. Returns the live session.
pub type Reclaim = Arc<dyn Fn() -> BoxFuture<'static, Result<SessionId, ClientError>> + Send + Sync>;

pub(super) struct Renewer<M> {
    meta: Arc<M>,
    slice_ids: Arc<SliceIds>,
    uploader: Arc<Uploader>,
    fetcher: Arc<Fetcher<M>>,
    reclaim_locks: Mutex<Option<Reclaim>>,
}

impl<M: MetaApi> Renewer<M> {
    pub fn new(meta: Arc<M>, slice_ids: Arc<SliceIds>, uploader: Arc<Uploader>, fetcher: Arc<Fetcher<M>>) -> Self {
        Renewer { meta, slice_ids, uploader, fetcher, reclaim_locks: Mutex::default() }
    }

    pub fn set_reclaim(&self, reclaim: Reclaim) {
        *self.reclaim_locks.lock() = Some(reclaim);
    }

    /// Moves a file's slices to the live session. No commit may be running.
    ///
    /// # Errors
    /// The store or the cluster has failed, and the data stays. Or it is lost.
    pub async fn renew_slices(&self, inode: &Inode) -> Result<(), ClientError> {
        let reclaim = self.reclaim_locks.lock().clone();
        let session = match reclaim {
            Some(reclaim) => reclaim().await?,
            None => SessionId::of(&*self.meta),
        };
        inode.change(|state| state.make_late(None));
        loop {
            let mut upload_ended = std::pin::pin!(inode.progress.notified());
            upload_ended.as_mut().enable();
            let Some(foreign) = inode.state.lock().dirty.first_foreign(session) else { return inode.check() };
            if foreign.is_uploading {
                upload_ended.await;
                continue;
            }
            let copy = self.slice_ids.next(session);
            self.copy_blocks(inode, &foreign.stored, copy).await?;
            if inode.change(|state| state.dirty.rename(&foreign, copy, || self.slice_ids.next(session))) {
                self.abandon_originals(&foreign.stored);
            }
        }
    }

    async fn copy_blocks(&self, inode: &Inode, blocks: &[Block], slice_id: u64) -> Result<(), ClientError> {
        let copies: Vec<_> = blocks.iter().map(|block| self.copy_block(*block, slice_id)).collect();
        let copied = futures::stream::iter(copies).buffer_unordered(COPIES_AT_ONCE).try_collect().await;
        if let Err(error @ (ClientError::Damaged(_) | ClientError::NotUploaded(_))) = &copied {
            inode.give_up(error, |state| state.is_dirty());
        }
        copied
    }

    async fn copy_block(&self, block: Block, slice_id: u64) -> Result<(), ClientError> {
        let bytes = self.fetcher.block(block).await?;
        self.uploader.put_packed(slice_id, block.id.index, bytes).await.map(drop)
    }

    /// Their objects are left to `gc`. If a copy of this machine has taken the session, its files may show them.
    fn abandon_originals(&self, blocks: &[Block]) {
        let fetcher = self.fetcher.clone();
        let names: Vec<_> = blocks.iter().copied().map(Block::name).collect();
        task::spawn(async move { fetcher.store().withdraw_all(&names).await });
    }
}
