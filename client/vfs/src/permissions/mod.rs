//! Permission checks that the kernel does not make: for a squashed root, for a program without a kernel, and for a
//! create that finds an existing file. All others are the kernel's (`default_permissions`).
//!
//! Invariant: a check uses the attributes that the cluster has now. Only the root's may be older, during an outage.
//!
//! The kernel checks owner, group and others, ACLs and supplementary groups. It lets root do everything, so for a
//! squashed root each operation makes the check that the kernel would have made for another user. metad checks what
//! needs the current state: sticky directories, who may change owner, mode, times and ACLs, and set-id bits. It also
//! checks the permission to write for truncate(2) and utimensat(2), where the kernel does not.

mod flags;
mod hidden;
pub(crate) mod namespace;
pub(crate) mod privileges;
pub(crate) mod rights;

pub(crate) use flags::{check_flags, forbids};
pub use hidden::{AclChange, Maker, XattrSetter};

use crate::Caller;
use crate::attributes::Attributes;
use crate::base::Base;
use crate::pages::PageCache;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::acl::{self, Acl};
use holdfast_proto::xattr::ACL_ACCESS;
use holdfast_proto::{FsErrno, pb};
use std::sync::Arc;

pub const R_OK: u32 = 4;
pub const W_OK: u32 = 2;
pub const X_OK: u32 = 1;

/// Decides what a caller may do, and with which credentials the cluster hears of it.
pub struct Permissions {
    pages: Arc<PageCache>,
    attributes: Arc<Attributes>,
}

impl Permissions {
    pub(crate) fn new(base: &Base, attributes: Arc<Attributes>) -> Self {
        Permissions { pages: base.pages.clone(), attributes }
    }

    /// Checks a permission for a squashed root. For all others the kernel has checked it.
    ///
    /// # Errors
    /// EACCES.
    pub(crate) async fn admit(&self, caller: &Caller, ino: Ino, wanted: u32) -> Result<(), ClientError> {
        if !caller.squashed {
            return Ok(());
        }
        let attr = self.attributes.attr_or_last_known(caller, ino).await?;
        if self.allows(caller, &attr, wanted).await? { Ok(()) } else { Err(FsErrno::Access.into()) }
    }

    /// Checks a squashed root where only the owner is allowed, and the cluster does not check that.
    ///
    /// # Errors
    /// EPERM.
    pub(crate) async fn admit_owner(&self, caller: &Caller, ino: Ino) -> Result<(), ClientError> {
        if caller.is_squashed_root() && Box::pin(self.attributes.fresh_attr(caller, ino)).await?.uid != caller.uid {
            return Err(FsErrno::Perm.into());
        }
        Ok(())
    }

    /// Applies `fs.protected_hardlinks` to a squashed root (proc_sys_fs(5)).
    ///
    /// # Errors
    /// EPERM.
    pub(crate) async fn admit_link(&self, caller: &Caller, ino: Ino) -> Result<(), ClientError> {
        const RUNS_AS_GROUP: u32 = libc::S_ISGID | libc::S_IXGRP;
        let is_off = || std::fs::read("/proc/sys/fs/protected_hardlinks").is_ok_and(|value| value.starts_with(b"0"));
        if !caller.is_squashed_root() || is_off() {
            return Ok(());
        }
        let attr = self.attributes.fresh_attr(caller, ino).await?;
        let has_set_id = attr.mode & libc::S_ISUID != 0 || attr.mode & RUNS_AS_GROUP == RUNS_AS_GROUP;
        let is_plain = attr.kind() == pb::FileKind::Regular && !has_set_id;
        let may_link = attr.uid == caller.uid || (is_plain && self.allows(caller, &attr, R_OK | W_OK).await?);
        if may_link { Ok(()) } else { Err(FsErrno::Perm.into()) }
    }

    /// Whether access(2) grants `wanted`, with the ACL if there is one.
    pub async fn allows(&self, caller: &Caller, attr: &pb::Attr, wanted: u32) -> Result<bool, ClientError> {
        let creds = if caller.uid == attr.uid { caller.creds() } else { caller.creds_with_groups() };
        if !acl::is_asked(caller.uid, attr.mode, attr.xattrs) {
            return Ok(acl::may_access(attr, None, &creds, wanted));
        }
        let acl = match self.attributes.xattr_value(&creds, attr.ino(), Bytes::from_static(ACL_ACCESS)).await {
            Ok(value) => Acl::parse(&value)?,
            Err(ClientError::Refused(FsErrno::NoData)) => None,
            Err(error) => return Err(error),
        };
        Ok(acl::may_access(attr, acl.as_ref(), &creds, wanted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::VfsOptions;
    use crate::test_meta::{FakeMeta, base, file_attr, say_attr};

    #[tokio::test]
    async fn only_a_caller_that_no_kernel_has_checked_is_checked_against_the_mode() {
        let meta = FakeMeta::new(|_| say_attr(pb::Attr { uid: 5, ..file_attr(Ino::new(7), 0, 1) }));
        let base = base(&meta, VfsOptions::default());
        let permissions = Permissions::new(&base, Arc::new(Attributes::new(&base)));
        let of_kernel = Caller { uid: 6, gid: 6, ..Caller::ROOT };
        assert_eq!(permissions.admit(&of_kernel, Ino::new(7), W_OK).await, Ok(()));
        assert_eq!(meta.call_count(), 0);
        let (owner, other) = (Caller::unchecked(5, 5, 0), Caller::unchecked(6, 6, 0));
        assert_eq!(permissions.admit(&owner, Ino::new(7), W_OK).await, Ok(()));
        assert_eq!(permissions.admit(&other, Ino::new(7), R_OK).await, Ok(()));
        assert_eq!(permissions.admit(&other, Ino::new(7), W_OK).await, Err(FsErrno::Access.into()));
    }
}
