//! readlink(2). The target of a link never changes, so the kernel may cache it.

use crate::{Caller, Vfs};
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// EINVAL: the inode is not a symbolic link.
    pub async fn readlink(&self, caller: Caller, ino: Ino) -> Result<Bytes, ClientError> {
        Ok(self.meta.query(&caller.creds(), pb::ReadlinkQuery { ino: ino.get() }).await?.reply.target)
    }
}
