//! symlink(2).

use crate::permissions::{W_OK, X_OK};
use crate::{Caller, RequestContext, Vfs, attr_of, wire_name};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::limits::SYMLINK_BYTES_MAX;
use holdfast_proto::{FsErrno, pb};

impl Vfs {
    /// # Errors
    /// ENAMETOOLONG for a target over 4095 bytes, ENOENT for an empty one. Others as `mkdir`.
    pub fn symlink<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        parent: Ino,
        name: Bytes,
        target: Bytes,
    ) -> BoxFuture<'a, Result<pb::Attr, ClientError>> {
        Box::pin(async move {
            self.writable()?;
            if target.len() > SYMLINK_BYTES_MAX {
                return Err(FsErrno::NameTooLong.into());
            }
            if target.is_empty() {
                return Err(FsErrno::NoEnt.into());
            }
            self.permissions.admit(&caller, parent, W_OK | X_OK).await?;
            let op = pb::SymlinkOp { parent: parent.get(), name: wire_name(name)?, target };
            attr_of(self.fence.change(cx, &caller, &caller.creds(), op).await?.reply)
        })
    }
}
