//! removexattr(2).

use crate::permissions::privileges::FOWNER;
use crate::{Caller, RequestContext, Vfs, attr_of};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::xattr::is_acl;
use holdfast_proto::{FsErrno, pb};

impl Vfs {
    /// Removing an ACL that is not there succeeds, as on ext4.
    ///
    /// # Errors
    /// ENODATA, EOPNOTSUPP, EPERM, EROFS.
    pub fn remove_xattr<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        ino: Ino,
        name: Bytes,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            self.writable()?;
            self.admit_xattr_change(&caller, ino, &name).await?;
            let is_acl = is_acl(&name);
            let creds = self.permissions.creds_over(&caller, ino, FOWNER).await;
            match self.fence.change_file(cx, &caller, &creds, ino, pb::RemoveXattrOp { ino: ino.get(), name }).await {
                Ok(answer) => self.attributes.changed_here(&mut attr_of(answer.reply)?),
                Err(ClientError::Refused(FsErrno::NoData)) if is_acl => {
                    self.permissions.admit_owner(&caller, ino).await?
                }
                Err(error) => return Err(error),
            }
            Ok(())
        })
    }
}
