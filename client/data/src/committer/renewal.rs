//! Unsaved data outlives its session. The next session takes its slices over as they are. If the cluster refuses that,
//! as after an eviction, the data gets slices of the live session, and its stored blocks are copied.
//!
//! Invariant: such data is late, and is committed only after its writers' locks were reclaimed.

use crate::chunk_writer::Renewal;
use crate::fetcher::Fetcher;
use crate::file_state::Discard;
use crate::inode::Inode;
use crate::session_id::SessionId;
use crate::slice_ids::SliceIds;
use crate::uploader::Uploader;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::read::Block;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_meta::Meta;
use holdfast_proto::features::Feature;
use parking_lot::Mutex;
use std::sync::Arc;

/// Each needs the memory of a block.
const COPIES_AT_ONCE: usize = 4;

/// Reclaims the locks of lost sessions, and discards the data of those who have lost one. Returns the live session.
pub type Reclaim = Arc<dyn Fn() -> BoxFuture<'static, Result<SessionId, ClientError>> + Send + Sync>;

pub(super) struct Renewer {
    meta: Meta,
    slice_ids: Arc<SliceIds>,
    uploader: Arc<Uploader>,
    fetcher: Arc<Fetcher>,
    reclaim_locks: Mutex<Option<Reclaim>>,
}

impl Renewer {
    pub fn new(meta: Meta, slice_ids: Arc<SliceIds>, uploader: Arc<Uploader>, fetcher: Arc<Fetcher>) -> Self {
        Renewer { meta, slice_ids, uploader, fetcher, reclaim_locks: Mutex::default() }
    }

    pub fn set_reclaim(&self, reclaim: Reclaim) {
        *self.reclaim_locks.lock() = Some(reclaim);
    }

    /// Prepares the slices of lost sessions for a commit, and returns the live session. No commit may be running.
    ///
    /// # Errors
    /// The store or the cluster has failed, and the data stays. Or it is lost.
    pub async fn take_over(&self, inode: &Inode) -> Result<SessionId, ClientError> {
        let reclaim = self.reclaim_locks.lock().clone();
        let session = match reclaim {
            Some(reclaim) => reclaim().await?,
            None => SessionId::of(&self.meta),
        };
        inode.change(|state| state.session_began(session));
        let may_take_over = Feature::SliceTakeover.is_at(self.meta.level());
        let renewal = if may_take_over { Renewal::Failed } else { Renewal::Through(u64::MAX) };
        self.copy_slices(inode, session, renewal).await.map(|()| session)
    }

    /// Gives slices of lost sessions ids of the live `session`. No commit may be running.
    ///
    /// # Errors
    /// As `take_over`.
    pub async fn copy_slices(&self, inode: &Inode, session: SessionId, renewal: Renewal) -> Result<(), ClientError> {
        loop {
            let mut upload_ended = std::pin::pin!(inode.progress.notified());
            upload_ended.as_mut().enable();
            let Some(foreign) = inode.state.lock().dirty().first_foreign(session, renewal) else {
                return inode.check();
            };
            if foreign.is_uploading {
                upload_ended.await;
                continue;
            }
            let copy = self.slice_ids.next(session);
            self.copy_blocks(inode, &foreign.stored, copy).await?;
            if inode.change(|state| state.slices_copied(&foreign, copy, || self.slice_ids.next(session))) {
                self.abandon_originals(&foreign.stored);
            }
        }
    }

    async fn copy_blocks(&self, inode: &Inode, blocks: &[Block], slice_id: u64) -> Result<(), ClientError> {
        let copies: Vec<_> = blocks.iter().map(|block| self.copy_block(*block, slice_id)).collect();
        let copied = futures::stream::iter(copies).buffer_unordered(COPIES_AT_ONCE).try_collect().await;
        if let Err(error @ (ClientError::Damaged(_) | ClientError::NotUploaded(_))) = &copied {
            inode.discard(&Discard::UploadsUnreadable(error.clone()));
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
