//! removexattr(2).

use crate::permissions::privileges::FOWNER;
use crate::{Caller, RequestContext, Vfs, attr_of};
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::xattr::is_acl;
use holdfast_proto::{FsErrno, pb};

impl<M: MetaApi> Vfs<M> {
    /// Removing an ACL that is not there succeeds, as on ext4.
    ///
    /// # Errors
    /// ENODATA, EOPNOTSUPP, EPERM, EROFS.
    pub async fn remove_xattr(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        ino: Ino,
        name: Bytes,
    ) -> Result<(), ClientError> {
        self.writable()?;
        self.admit_xattr_change(&caller, ino, &name).await?;
        let is_acl = is_acl(&name);
        let creds = self.permissions.creds_over(&caller, ino, FOWNER).await;
        match self.fence.change_file(cx, &caller, &creds, ino, pb::RemoveXattrOp { ino: ino.get(), name }).await {
            Ok(answer) => self.attributes.changed_here(&mut attr_of(answer.reply)?),
            Err(ClientError::Refused(FsErrno::NoData)) if is_acl => self.permissions.admit_owner(&caller, ino).await?,
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
