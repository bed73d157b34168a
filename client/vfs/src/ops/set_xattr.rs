//! setxattr(2). The server checks names, sizes and permission.

use crate::permissions::W_OK;
use crate::permissions::privileges::FOWNER;
use crate::{Caller, RequestContext, Vfs, XattrSetter, attr_of};
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::Scope;
use holdfast_proto::limits::XATTR_VALUE_BYTES_MAX;
use holdfast_proto::xattr::{ACL_ACCESS, CAPABILITY, is_own};
use holdfast_proto::{FsErrno, pb};

impl Vfs {
    /// `flags`: XATTR_CREATE or XATTR_REPLACE.
    ///
    /// # Errors
    /// EEXIST, ENODATA (by `flags`), E2BIG, ENOSPC, ERANGE, EOPNOTSUPP, EPERM, EINVAL, EROFS.
    pub async fn set_xattr(
        &self,
        cx: RequestContext<'_>,
        setter: impl Into<XattrSetter>,
        ino: Ino,
        name: Bytes,
        value: Bytes,
        flags: u32,
    ) -> Result<(), ClientError> {
        let XattrSetter { caller, acl } = setter.into();
        self.writable()?;
        self.admit_xattr_change(&caller, ino, &name).await?;
        if value.len() > XATTR_VALUE_BYTES_MAX {
            return Err(FsErrno::TooBig.into());
        }
        if name == CAPABILITY {
            // The commit of earlier writes would remove the capabilities again.
            self.data.flush_scope(Scope::File(ino)).await?;
        }
        // With groups: an ACL clears set-group-ID if the caller is not in the file's group.
        let mut creds = self.permissions.creds_over(&caller, ino, FOWNER).await;
        if name == ACL_ACCESS {
            creds.groups.extend(self.permissions.group_for_acl(&caller, ino, acl).await?);
        }
        let answer = self
            .fence
            .change_file(cx, &caller, &creds, ino, pb::SetXattrOp { ino: ino.get(), name, value, flags })
            .await?;
        self.attributes.changed_here(&mut attr_of(answer.reply)?);
        Ok(())
    }

    /// Checks a squashed root, whom the kernel does not check. It may change `user` attributes of files that it can
    /// write to, except on sticky directories of others, and ACLs of its own files.
    pub(crate) async fn admit_xattr_change(&self, caller: &Caller, ino: Ino, name: &[u8]) -> Result<(), ClientError> {
        if is_own(name) || self.hides_xattr(name) {
            return Err(FsErrno::OpNotSupp.into());
        }
        if !caller.squashed || name.starts_with(b"system.") {
            return Ok(());
        }
        if !name.starts_with(b"user.") {
            return Err(FsErrno::Perm.into());
        }
        let attr = self.attributes.fresh_attr(caller, ino).await?;
        if attr.kind() == pb::FileKind::Directory
            && attr.mode & libc::S_ISVTX != 0
            && ![0, attr.uid].contains(&caller.uid)
        {
            return Err(FsErrno::Perm.into());
        }
        self.permissions.admit(caller, ino, W_OK).await
    }
}
