//! rmdir(2): removes an empty directory, even while a process has it open.

use crate::permissions::{W_OK, X_OK};
use crate::{Caller, NameInDir, RequestContext, Vfs, wire_name};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;

impl Vfs {
    /// # Errors
    /// ENOTEMPTY, ENOENT, ENOTDIR, EPERM or EACCES (sticky directory), EROFS.
    pub fn rmdir<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        parent: Ino,
        name: Bytes,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            self.writable()?;
            self.permissions.admit(&caller, parent, W_OK | X_OK).await?;
            let op =
                pb::RmdirOp { parent: parent.get(), name: wire_name(name.clone())?, remover: self.remover(&caller) };
            self.remove_names_at(cx, &caller, op, &[&NameInDir { parent, name }]).await
        })
    }
}
