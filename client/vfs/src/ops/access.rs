//! Permission checks that the kernel does not make: for a squashed root, and for a create that finds an existing file.
//! All others are the kernel's (`default_permissions`).

use crate::{Caller, Vfs};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::FsErrno;
use holdfast_proto::acl::{self, Acl};
use holdfast_proto::pb;
use holdfast_proto::xattr::ACL_ACCESS;

pub const R_OK: u32 = 4;
pub const W_OK: u32 = 2;
pub const X_OK: u32 = 1;

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// EACCES; EROFS for W_OK on a read-only mount.
    pub async fn access(&self, caller: Caller, ino: u64, wanted: u32) -> Result<(), ClientError> {
        let attr = self.fresh_attr(&caller, ino).await?;
        if wanted & W_OK != 0 {
            self.writable()?;
        }
        if self.allows(&caller, &attr, wanted).await? { Ok(()) } else { Err(FsErrno::Access.into()) }
    }

    /// Checks a permission for a squashed root. For all others the kernel has checked it.
    ///
    /// # Errors
    /// EACCES.
    pub(crate) async fn admit(&self, caller: &Caller, ino: u64, wanted: u32) -> Result<(), ClientError> {
        if !caller.squashed {
            return Ok(());
        }
        let attr = self.fresh_attr(caller, ino).await?;
        if self.allows(caller, &attr, wanted).await? { Ok(()) } else { Err(FsErrno::Access.into()) }
    }

    /// Whether access(2) grants `wanted`, with the ACL if there is one.
    pub(crate) async fn allows(&self, caller: &Caller, attr: &pb::Attr, wanted: u32) -> Result<bool, ClientError> {
        let creds = if caller.uid == attr.uid { caller.creds() } else { caller.creds_with_groups() };
        if !acl::is_asked(caller.uid, attr.mode, attr.xattrs) {
            return Ok(acl::may_access(attr, None, &creds, wanted));
        }
        let ask = pb::GetXattrQuery { ino: attr.ino, name: Bytes::from_static(ACL_ACCESS) };
        let acl = match self.meta.query(&creds, ask).await {
            Ok(answer) => Acl::parse(&answer.reply.value)?,
            Err(ClientError::Refused(FsErrno::NoData)) => None,
            Err(error) => return Err(error),
        };
        Ok(acl::may_access(attr, acl.as_ref(), &creds, wanted))
    }
}
