//! A truncation or a hole needs no room for the data that it removes. So it works also while that data cannot be saved.

use super::Flusher;
use crate::chunk_writer::Removal;
use crate::file_state::Discard;
use crate::inode::Inode;
use crate::shortage::is_lack_of_room;
use holdfast_blocks::keys::BlockName;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::own_creds;
use holdfast_proto::pb;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

/// Unsaved slices that a truncation or a hole is about to remove. Nothing is committed meanwhile.
pub struct Cut {
    inode: Arc<Inode>,
    /// For a truncation: the size that the cluster gets now. The commit of what stays adds the rest.
    pub size: u64,
    removal: Removal,
    _turn: OwnedMutexGuard<()>,
}

impl Flusher {
    /// The flush before a range of a file is removed. Data in that range need not be saved. Call `cut` afterwards.
    ///
    /// # Errors
    /// As `flush`.
    pub async fn begin_cut(&self, ino: Ino, range: Range<u64>) -> Result<Option<Cut>, ClientError> {
        self.compactor.compact_after_cut(ino, range.clone());
        let Some(inode) = self.files.get(ino) else { return Ok(None) };
        let removal = Removal { range, through: inode.state.lock().dirty().last_seq() };
        let error = match self.flush_inode(&inode).await {
            Err(error) if is_lack_of_room(&error) && inode.check().is_ok() => error,
            flushed => return flushed.map(|_| None),
        };
        let _turn = inode.commits.clone().lock_owned().await;
        self.meta
            .query(&own_creds(), pb::GetattrQuery { ino: ino.get() })
            .await?
            .reply
            .attr
            .inspect(|attr| self.files.observe(attr));
        let size = inode.state.lock().size_for(&removal).ok_or(error)?;
        Ok(Some(Cut { inode, size, removal, _turn }))
    }

    pub async fn cut(&self, cut: Option<Cut>) {
        let Some(Cut { inode, removal, _turn, .. }) = cut else { return };
        let cut = Box::pin(self.remove_dirty(&inode, &removal)).await;
        let unnamed = cut.unwrap_or_else(|error| inode.discard(&Discard::UploadsUnreadable(error)));
        Box::pin(self.uploader.delete_unnamed(&unnamed)).await;
    }

    async fn remove_dirty(&self, inode: &Inode, removal: &Removal) -> Result<Vec<BlockName>, ClientError> {
        // Other flushes begin uploads meanwhile.
        loop {
            let _refused = inode.wait_uploaded(removal.through).await;
            let parted = inode.state.lock().dirty().parted(removal);
            let bytes =
                futures::future::try_join_all(parted.iter().map(|(_, block)| self.fetcher.block(*block))).await?;
            let unnamed = inode.change(|state| {
                let unnamed = state.cut(removal, parted.iter().copied().zip(bytes).collect(), self.files.moment())?;
                parted.iter().for_each(|(_, block)| self.fetcher.uncache(*block));
                Some(unnamed)
            });
            if let Some(unnamed) = unnamed {
                return Ok(unnamed);
            }
        }
    }
}
