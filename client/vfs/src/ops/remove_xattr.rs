//! removexattr(2).

use crate::privileges::FOWNER;
use crate::{Caller, Vfs, attr_of};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// ENODATA, EOPNOTSUPP, EPERM, EROFS.
    pub async fn remove_xattr(&self, caller: Caller, ino: u64, name: Bytes) -> Result<(), ClientError> {
        self.writable()?;
        self.admit_xattr_change(&caller, ino, &name).await?;
        let answer =
            self.change(&caller, &self.creds_over(&caller, ino, FOWNER).await, pb::RemoveXattrOp { ino, name }).await?;
        self.changed_here(&mut attr_of(answer.reply)?);
        Ok(())
    }
}
