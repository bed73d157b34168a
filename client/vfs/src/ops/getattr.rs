//! stat(2) of an inode, with uncommitted writes of this mount. Afterwards open descriptors read what it tells of.

use crate::{Caller, Vfs, internal};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;
use std::time::Duration;

const DROPPED_WITHIN: Duration = Duration::from_secs(1);

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// ENOENT or ESTALE: the inode is gone.
    pub async fn getattr(&self, caller: Caller, ino: u64) -> Result<pb::Attr, ClientError> {
        if let Some(kind) = internal::Kind::of_ino(ino) {
            return Ok(kind.attr());
        }
        let attr = self.fresh_attr(&caller, ino).await?;
        // The kernel drops its pages by itself if the size is new. It would not take that size after an invalidation.
        if let Some(kernel) = self.kernel().filter(|_| self.data.take_overwritten(ino) && self.has_old_pages(ino)) {
            let (done, dropped) = tokio::sync::oneshot::channel();
            kernel.drop_pages(ino, 0, 0, done);
            // The kernel may be waiting for a page that this caller holds.
            let _ = tokio::time::timeout(DROPPED_WITHIN, dropped).await;
        }
        Ok(attr)
    }
}
