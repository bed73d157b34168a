//! readlink(2). The target of a link never changes, so the kernel may cache it.

use crate::{Caller, Vfs};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;

impl Vfs {
    /// # Errors
    /// EINVAL: the inode is not a symbolic link.
    pub fn readlink(&self, caller: Caller, ino: Ino) -> BoxFuture<'_, Result<Bytes, ClientError>> {
        Box::pin(async move {
            Ok(self.meta.query(&caller.creds(), pb::ReadlinkQuery { ino: ino.get() }).await?.reply.target)
        })
    }
}
