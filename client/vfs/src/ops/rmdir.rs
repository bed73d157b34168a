//! rmdir(2): removes an empty directory, even while a process has it open.

use crate::permissions::{W_OK, X_OK};
use crate::{Caller, NameInDir, RequestContext, Vfs, wire_name};
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// ENOTEMPTY, ENOENT, ENOTDIR, EPERM or EACCES (sticky directory), EROFS.
    pub async fn rmdir(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        parent: Ino,
        name: Bytes,
    ) -> Result<(), ClientError> {
        self.writable()?;
        self.permissions.admit(&caller, parent, W_OK | X_OK).await?;
        let op = pb::RmdirOp { parent: parent.get(), name: wire_name(name.clone())?, remover: self.remover(&caller) };
        self.remove_names_at(cx, &caller, op, &[&NameInDir { parent, name }]).await
    }
}
