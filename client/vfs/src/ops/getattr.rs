//! stat(2) of an inode, with uncommitted writes of this mount.

use crate::{Caller, Vfs, internal};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// ENOENT or ESTALE: the inode is gone.
    pub async fn getattr(&self, caller: Caller, ino: u64) -> Result<pb::Attr, ClientError> {
        match internal::Kind::of_ino(ino) {
            Some(kind) => Ok(kind.attr()),
            None => self.fresh_attr(&caller, ino).await,
        }
    }
}
