//! link(2): another name for a file. Without records of removals, `holdfast untrash` gives files their names this way.

use crate::permissions::{W_OK, X_OK};
use crate::{Caller, RequestContext, Vfs, attr_of, wire_name};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::{Scope, Sharing};
use holdfast_proto::pb;

impl Vfs {
    /// # Errors
    /// EEXIST, EPERM (a directory), EMLINK, ENOENT (also: the file has no name left), EROFS, ENAMETOOLONG.
    pub fn link<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        ino: Ino,
        new_parent: Ino,
        new_name: Bytes,
    ) -> BoxFuture<'a, Result<pb::Attr, ClientError>> {
        Box::pin(async move {
            self.pages.keeping_size(cx, ino, caller.pid, || self.add_name(cx, caller, ino, new_parent, new_name)).await
        })
    }

    async fn add_name(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        ino: Ino,
        new_parent: Ino,
        new_name: Bytes,
    ) -> Result<pb::Attr, ClientError> {
        self.writable()?;
        self.permissions.admit_link(&caller, ino).await?;
        self.permissions.admit(&caller, new_parent, W_OK | X_OK).await?;
        let from_trash = self.attributes.is_named_by_trash(ino);
        let is_in_use = self.inodes.is_open(ino) || self.data.dirty_size(ino).is_some();
        let is_first = is_in_use && self.is_unnamed(&caller, ino).await?;
        if is_first {
            self.data.set_sharing(ino, Sharing::Shared);
            // The name leads to all that was written before.
            self.data.flush_scope(Scope::File(ino)).await?;
        }
        let op =
            pb::LinkOp { ino: ino.get(), new_parent: new_parent.get(), new_name: wire_name(new_name)?, from_trash };
        let attr = attr_of(self.fence.change(cx, &caller, &caller.creds(), op).await?.reply)?;
        if is_first {
            self.orphans.named(ino);
        }
        self.attributes.checked_attr(&caller, attr).await
    }

    /// # Errors
    /// Those of `RelinkOp`.
    pub fn relink<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        op: pb::RelinkOp,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            self.writable()?;
            let op = pb::RelinkOp { new_name: wire_name(op.new_name)?, ..op };
            self.fence.change(cx, &caller, &caller.creds(), op.clone()).await?;
            self.tell_kernel_of(Ino::new(op.new_parent), &op.new_name).await;
            if op.hour != 0 {
                self.tell_kernel_of(Ino::new(op.hour), &op.entry).await;
            }
            self.pages.drop_attr(Ino::new(op.ino));
            Ok(())
        })
    }
}
