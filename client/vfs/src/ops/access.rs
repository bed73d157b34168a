//! Permission checks that the kernel does not make: for a squashed root, and for a create that finds an existing file.
//! All others are the kernel's (`default_permissions`).

use crate::{Caller, NameInDir, Vfs};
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
        let attr = self.attr_or_last_known(caller, ino).await?;
        if self.allows(caller, &attr, wanted).await? { Ok(()) } else { Err(FsErrno::Access.into()) }
    }

    /// Checks a squashed root where only the owner is allowed, and the cluster does not check that.
    ///
    /// # Errors
    /// EPERM.
    pub(crate) async fn admit_owner(&self, caller: &Caller, ino: u64) -> Result<(), ClientError> {
        if caller.is_squashed_root() && Box::pin(self.fresh_attr(caller, ino)).await?.uid != caller.uid {
            return Err(FsErrno::Perm.into());
        }
        Ok(())
    }

    /// Applies `fs.protected_hardlinks` to a squashed root (proc_sys_fs(5)).
    ///
    /// # Errors
    /// EPERM.
    pub(crate) async fn admit_link(&self, caller: &Caller, ino: u64) -> Result<(), ClientError> {
        const RUNS_AS_GROUP: u32 = libc::S_ISGID | libc::S_IXGRP;
        let is_off = || std::fs::read("/proc/sys/fs/protected_hardlinks").is_ok_and(|value| value.starts_with(b"0"));
        if !caller.is_squashed_root() || is_off() {
            return Ok(());
        }
        let attr = self.fresh_attr(caller, ino).await?;
        let has_set_id = attr.mode & libc::S_ISUID != 0 || attr.mode & RUNS_AS_GROUP == RUNS_AS_GROUP;
        let is_plain = attr.kind() == pb::FileKind::Regular && !has_set_id;
        let may_link = attr.uid == caller.uid || (is_plain && self.allows(caller, &attr, R_OK | W_OK).await?);
        if may_link { Ok(()) } else { Err(FsErrno::Perm.into()) }
    }

    /// A directory that gets another parent must be writable, because its entry `..` changes.
    ///
    /// # Errors
    /// EACCES.
    pub(crate) async fn admit_move(&self, caller: &Caller, place: &NameInDir) -> Result<(), ClientError> {
        match self.lookup(*caller, place.parent, place.name.clone()).await {
            Ok(attr) if attr.kind() == pb::FileKind::Directory => self.admit(caller, attr.ino, W_OK).await,
            // The rename gives the right refusal, or the answer that an earlier process of the mount has got.
            Ok(_) | Err(ClientError::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Whether access(2) grants `wanted`, with the ACL if there is one.
    pub async fn allows(&self, caller: &Caller, attr: &pb::Attr, wanted: u32) -> Result<bool, ClientError> {
        let creds = if caller.uid == attr.uid { caller.creds() } else { caller.creds_with_groups() };
        if !acl::is_asked(caller.uid, attr.mode, attr.xattrs) {
            return Ok(acl::may_access(attr, None, &creds, wanted));
        }
        let acl = match self.xattr_value(&creds, attr.ino, Bytes::from_static(ACL_ACCESS)).await {
            Ok(value) => Acl::parse(&value)?,
            Err(ClientError::Refused(FsErrno::NoData)) => None,
            Err(error) => return Err(error),
        };
        Ok(acl::may_access(attr, acl.as_ref(), &creds, wanted))
    }
}
