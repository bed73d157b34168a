//! listxattr(2): all names in one reply.

use crate::permissions::R_OK;
use crate::{Caller, Vfs};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::own_creds;
use holdfast_proto::pb;

impl Vfs {
    /// The names, each followed by a NUL.
    ///
    /// # Errors
    /// ESTALE: the inode is gone.
    pub fn list_xattr(&self, caller: Caller, ino: Ino) -> BoxFuture<'_, Result<Vec<u8>, ClientError>> {
        Box::pin(async move {
            self.permissions.admit(&caller, ino, R_OK).await?;
            // Only root's list is complete, so only that one is cached.
            let mut names = self.meta.query(&own_creds(), pb::ListXattrQuery { ino: ino.get() }).await?.reply.names;
            if caller.creds().uid != 0 {
                names.retain(|name| !name.starts_with(b"trusted."));
            }
            names.retain(|name| !self.hides_xattr(name));
            let mut list = Vec::with_capacity(names.iter().map(|name| name.len() + 1).sum());
            for name in names {
                list.extend_from_slice(&name);
                list.push(0);
            }
            Ok(list)
        })
    }
}
