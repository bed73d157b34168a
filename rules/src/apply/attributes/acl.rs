//! POSIX ACLs in the state machine. They are stored as Linux's extended attributes and always agree with the inode's
//! mode. What an ACL allows is in proto/src/acl.rs.

use super::inode::S_ISGID;
use super::xattr;
use crate::apply::context::{Context, Ruling};
use crate::store::StoreError;
use crate::store::inode_record::Inode;
use crate::store::{KvRead, txn::Txn};
use bytes::Bytes;
use holdfast_proto::FsErrno;
use holdfast_proto::acl::{self, Acl};
use holdfast_proto::pb::{Creds, FileKind};
use holdfast_proto::xattr::{ACL_ACCESS, ACL_DEFAULT, mark};

/// The result of setting an ACL.
pub struct Change {
    /// The attribute to store. None: no ACL is needed beside the mode.
    pub value: Option<Bytes>,
    pub mode: u32,
}

/// # Errors
/// EPERM for anybody but the owner, EOPNOTSUPP for symbolic links, EACCES for a default ACL on anything but a
/// directory, and the errors of `Acl::parse`. See setfacl(1) and Linux's set_posix_acl.
pub(crate) fn check_set(cx: &Context<'_>, inode: &Inode, name: &[u8], value: &[u8]) -> Ruling<Change> {
    if inode.kind == FileKind::Symlink {
        return Err(FsErrno::OpNotSupp.into());
    }
    if !cx.is_owner(inode) {
        return Err(FsErrno::Perm.into());
    }
    let acl = Acl::parse(value)?;
    if name == ACL_DEFAULT {
        return match acl {
            Some(_) if !inode.is_dir() => Err(FsErrno::Access.into()),
            acl => Ok(Change { value: acl.map(|acl| acl.encode().into()), mode: inode.mode }),
        };
    }
    let Some(acl) = acl else { return Ok(Change { value: None, mode: inode.mode }) };
    let mut mode = inode.mode & !0o777 | acl.mode_bits();
    // As with chmod: a caller outside of the file's group cannot make the file run as that group.
    if !cx.is_root() && !cx.in_group(inode.gid) {
        mode &= !S_ISGID;
    }
    Ok(Change { value: (!acl.is_mode()).then(|| acl.encode().into()), mode })
}

pub(crate) fn load(view: &dyn KvRead, volume: u32, ino: u64, name: &[u8]) -> Result<Option<Acl>, StoreError> {
    let Some(stored) = xattr::get(view, volume, ino, name)? else { return Ok(None) };
    let damaged = |errno: FsErrno| StoreError::Damaged { what: "ACL", detail: format!("of inode {ino}: {errno}") };
    Acl::parse(&stored.0).map_err(damaged)
}

/// The check of access(2) for writing, with the ACL. For other operations the client's kernel makes this check.
pub fn may_write(view: &dyn KvRead, cx: &Context<'_>, inode: &Inode) -> Result<bool, StoreError> {
    may_access(inode, cx.creds, acl::WRITE, || load(view, cx.volume, inode.ino, ACL_ACCESS))
}

/// The check of access(2). `list` reads the inode's ACL, if that is needed.
pub fn may_access<E>(
    inode: &Inode,
    creds: &Creds,
    wanted: u32,
    list: impl FnOnce() -> Result<Option<Acl>, E>,
) -> Result<bool, E> {
    let list = if acl::is_asked(creds.uid, inode.mode, inode.xattrs) { list()? } else { None };
    Ok(acl::may_access(&inode.to_attr(), list.as_ref(), creds, wanted))
}

/// The ACL after chmod(2). None if the inode has none.
pub(crate) fn after_chmod(
    view: &dyn KvRead,
    cx: &Context<'_>,
    inode: &Inode,
    mode: u32,
) -> Result<Option<Bytes>, StoreError> {
    if inode.xattrs & mark::ACL_ACCESS == 0 {
        return Ok(None);
    }
    let acl = load(view, cx.volume, inode.ino, ACL_ACCESS)?;
    Ok(acl.map(|mut acl| {
        acl.chmod(mode);
        acl.encode().into()
    }))
}

/// Mode and ACLs that a new inode gets from its directory.
#[derive(Default)]
pub struct Inherited {
    pub mode: u32,
    access: Option<Bytes>,
    default: Option<Bytes>,
}

/// Mode and ACLs of a new inode: from the directory's default ACL, or else from the caller's umask (umask(2)).
pub fn inherited(
    view: &dyn KvRead,
    cx: &Context<'_>,
    dir: &Inode,
    kind: FileKind,
    mode: u32,
    umask: u32,
) -> Result<Inherited, StoreError> {
    if kind == FileKind::Symlink {
        return Ok(Inherited { mode, ..Inherited::default() });
    }
    let found = if dir.xattrs & mark::ACL_DEFAULT != 0 { load(view, cx.volume, dir.ino, ACL_DEFAULT)? } else { None };
    let Some(acl) = found else { return Ok(Inherited { mode: mode & !(umask & 0o777), ..Inherited::default() }) };
    let (access, mode) = acl.inherit(mode);
    let default = (kind == FileKind::Directory).then(|| acl.encode().into());
    Ok(Inherited { mode, access: (!access.is_mode()).then(|| access.encode().into()), default })
}

impl Inherited {
    /// Writes the ACLs of a new inode and sets its marks. The caller saves the inode.
    pub fn put(self, txn: &mut Txn<'_>, cx: &Context<'_>, child: &mut Inode) {
        for (name, value) in [(ACL_ACCESS, self.access), (ACL_DEFAULT, self.default)] {
            if let Some(value) = value {
                xattr::put(txn, cx.volume, child, name, value);
            }
        }
    }
}

#[cfg(test)]
#[path = "acl_test.rs"]
mod tests;
