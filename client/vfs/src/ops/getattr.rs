//! stat(2) of an inode, with uncommitted writes of this mount. Afterwards open descriptors read what it tells of.

use crate::follow::DROPPED_WITHIN;
use crate::{Caller, Vfs, internal};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// ENOENT or ESTALE: the inode is gone.
    pub async fn getattr(&self, caller: Caller, ino: u64) -> Result<pb::Attr, ClientError> {
        if let Some(kind) = internal::Kind::of_ino(ino) {
            return Ok(kind.attr());
        }
        let attr = self.fresh_attr(&caller, ino).await?;
        // The kernel drops its pages by itself if the size is new. It would not take that size after an invalidation.
        if self.data.take_overwritten(ino) {
            let dropped = async { self.drop_old_pages(self.followed.turn(ino).await).await };
            // The kernel may be waiting for a page that this caller holds.
            let _ = tokio::time::timeout(DROPPED_WITHIN, dropped).await;
        }
        Ok(attr)
    }
}
