//! unlink(2): removes one name. The data of the file stays until its last close, on whichever client.

use crate::ops::access::{W_OK, X_OK};
use crate::{Caller, NameInDir, Vfs, wire_name};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// ENOENT, EISDIR, EPERM or EACCES (sticky directory), EROFS.
    pub async fn unlink(&self, caller: Caller, parent: u64, name: Bytes) -> Result<(), ClientError> {
        self.writable()?;
        self.admit(&caller, parent, W_OK | X_OK).await?;
        let op = pb::UnlinkOp { parent, name: wire_name(name.clone())? };
        self.remove_names_at(&caller, op, &[&NameInDir { parent, name }]).await
    }
}
