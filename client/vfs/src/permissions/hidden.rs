//! Set-group-ID bits of callers whose supplementary groups /proc does not show. The cluster would clear these bits
//! without a refusal, so the mount names the group in the caller's credentials.
//!
//! Invariant: no file runs as a group unless the kernel has found the caller to be a member.
//!
//! For a chmod or a chgrp, the mount names the group that the kernel has checked. For a new file and for an ACL, the
//! request has the result of the check (`FUSE_CREATE_SUPP_GROUP`, `FUSE_SETXATTR_EXT`).

use super::Permissions;
use crate::{Caller, linux};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;

/// Since this version, the kernel clears set-group-ID in the mode of a new file if the caller is not in its group.
const CHECKS_NEW_FILES_SINCE: linux::Version = linux::Version { major: 6, minor: 0 };

/// The caller of a request for a new inode.
#[derive(Clone, Copy, Debug)]
pub struct Maker {
    pub caller: Caller,
    /// The group of the directory, if the kernel has found it among the caller's supplementary groups (Linux 6.3).
    pub group: Option<u32>,
}

impl From<Caller> for Maker {
    fn from(caller: Caller) -> Maker {
        Maker { caller, group: None }
    }
}

/// What a new ACL does to set-group-ID, by the kernel's check of the caller (Linux 5.13).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclChange {
    KeepsSetGid,
    ClearsSetGid,
    Unchecked,
}

/// The caller of a request that sets an extended attribute.
#[derive(Clone, Copy, Debug)]
pub struct XattrSetter {
    pub caller: Caller,
    /// Counts if the attribute is an ACL.
    pub acl: AclChange,
}

impl From<Caller> for XattrSetter {
    fn from(caller: Caller) -> XattrSetter {
        XattrSetter { caller, acl: AclChange::Unchecked }
    }
}

impl Permissions {
    /// As `Caller::is_hidden`. Without a kernel, nobody has checked the caller.
    pub(crate) fn cannot_see(&self, caller: &Caller) -> bool {
        self.pages.kernel().is_some() && caller.is_hidden()
    }

    /// The credentials for a new file, which may inherit the group of its directory.
    pub(crate) async fn creds_for_new(&self, maker: &Maker, parent: Ino, mode: u32) -> Result<pb::Creds, ClientError> {
        let caller = &maker.caller;
        let mut creds = caller.creds_for_mode(mode);
        if mode & libc::S_ISGID == 0 || !self.cannot_see(caller) {
            return Ok(creds);
        }
        if self.pages.kernel().is_some_and(|kernel| kernel.names_groups()) {
            creds.groups.extend(maker.group);
        } else if linux::version() >= CHECKS_NEW_FILES_SINCE {
            let dir = Box::pin(self.attributes.attr_after_change(caller, parent)).await?;
            if dir.mode & libc::S_ISGID != 0 {
                creds.groups.push(dir.gid);
            }
        }
        Ok(creds)
    }

    /// The group that a caller counts as a member of when it sets an ACL. Without the kernel's check, a
    /// directory keeps set-group-ID, which gives no privilege there, and a file loses it.
    pub(crate) async fn group_for_acl(
        &self,
        caller: &Caller,
        ino: Ino,
        change: AclChange,
    ) -> Result<Option<u32>, ClientError> {
        if change == AclChange::ClearsSetGid || !self.cannot_see(caller) {
            return Ok(None);
        }
        let attr = self.attributes.attr_after_change(caller, ino).await?;
        Ok((change == AclChange::KeepsSetGid || attr.kind() == pb::FileKind::Directory).then_some(attr.gid))
    }
}
