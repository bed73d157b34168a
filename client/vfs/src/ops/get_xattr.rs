//! getxattr(2). The kernel also calls it by itself: for the ACL before it checks a permission, and for file
//! capabilities before a write.

use crate::permissions::R_OK;
use crate::{Caller, Vfs, internal};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use holdfast_proto::xattr::is_acl;
use std::time::Instant;

impl Vfs {
    /// # Errors
    /// ENODATA, EOPNOTSUPP, ERANGE.
    pub fn get_xattr(&self, caller: Caller, ino: Ino, name: Bytes) -> BoxFuture<'_, Result<Bytes, ClientError>> {
        Box::pin(async move {
            if self.hides_xattr(&name) {
                return Err(FsErrno::OpNotSupp.into());
            }
            if internal::Kind::of_ino(ino).is_some() {
                return Err(FsErrno::NoData.into());
            }
            // Anybody may read ACLs and security labels.
            if !is_acl(&name) && !name.starts_with(b"security.") {
                self.permissions.admit(&caller, ino, R_OK).await?;
            }
            if self.inodes.lacks_xattr(ino, &name, Instant::now()) {
                return Err(FsErrno::NoData.into());
            }
            let is_acl = is_acl(&name);
            let value = self.attributes.xattr_value(&caller.creds(), ino, name).await?;
            if is_acl {
                self.attributes.sending_acl(ino);
            }
            Ok(value)
        })
    }

    pub(crate) fn hides_xattr(&self, name: &[u8]) -> bool {
        !self.options.acls && is_acl(name)
    }
}
