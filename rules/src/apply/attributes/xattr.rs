//! Extended attributes: valid names, and who may see and change them (xattr(7)). The client's kernel has already
//! checked permission classes and capabilities. Checked here is what no client may do.

use super::flags;
use crate::apply::context::{Context, Ruling};
use crate::apply::tree::trash;
use crate::store::inode_record::Inode;
use crate::store::records::Xattr;
use crate::store::{KvRead, StoreError, keys, read, txn::Txn};
use bytes::Bytes;
use holdfast_proto::limits::XATTR_NAME_BYTES_MAX;
use holdfast_proto::xattr::{ACL_ACCESS, ACL_DEFAULT, CAPABILITY, NO_TRASH, is_own, mark, marks_of};
use holdfast_proto::{FsErrno, pb};
use std::ops::ControlFlow;

/// Only root may see and change these.
const TRUSTED: &[u8] = b"trusted.";
pub const USER: &[u8] = b"user.";
const NAMESPACES: [&[u8]; 3] = [USER, TRUSTED, b"security."];

/// ERANGE for a name that is too short or too long. EOPNOTSUPP for an unknown namespace, or for a namespace without a
/// name.
pub fn check_name(name: &[u8]) -> Ruling<()> {
    if name.is_empty() || name.len() > XATTR_NAME_BYTES_MAX {
        return Err(FsErrno::Range.into());
    }
    let known =
        is_acl(name) || NAMESPACES.iter().any(|namespace| name.len() > namespace.len() && name.starts_with(namespace));
    if known && !name.contains(&0) { Ok(()) } else { Err(FsErrno::OpNotSupp.into()) }
}

/// As `check_name`, for an attribute that is set, removed or loaded. That may also be a flag.
pub(crate) fn check_stored_name(cx: &Context<'_>, name: &[u8]) -> Ruling<()> {
    if flags::is_one(cx, name) { Ok(()) } else { check_name(name) }
}

/// The ACLs are the only attributes of the system namespace that programs see.
pub fn is_acl(name: &[u8]) -> bool {
    name == ACL_ACCESS || name == ACL_DEFAULT
}

/// Whether the caller may know that this attribute exists.
pub fn is_visible(creds: &pb::Creds, name: &[u8]) -> bool {
    (creds.uid == 0 || !name.starts_with(TRUSTED)) && !is_own(name)
}

/// EPERM unless the caller may change this attribute. Trusted attributes are for root, user attributes for files and
/// directories, and in a sticky directory for its owner.
pub(crate) fn check_change(cx: &Context<'_>, inode: &Inode, name: &[u8]) -> Ruling<()> {
    trash::check_changes(inode.ino)?;
    if flags::is_one(cx, name) {
        return flags::check_sets(cx, inode, name);
    }
    flags::check_changes(inode)?;
    let user = name.starts_with(USER);
    let has_user = inode.is_regular() || inode.is_dir();
    let sticky = inode.is_dir() && inode.mode & libc::S_ISVTX != 0;
    let allowed = is_visible(cx.creds, name) && (!user || (has_user && (!sticky || cx.is_owner(inode))));
    if allowed { Ok(()) } else { Err(FsErrno::Perm.into()) }
}

pub fn get(view: &dyn KvRead, volume: u32, ino: u64, name: &[u8]) -> Result<Option<Xattr>, StoreError> {
    read::xattr(view, volume, ino, name)
}

/// Names of all attributes of an inode, in order of bytes.
pub fn names(view: &dyn KvRead, volume: u32, ino: u64) -> Result<Vec<Bytes>, StoreError> {
    let prefix = keys::xattrs(volume, ino);
    let mut names = Vec::new();
    read::scan(view, &prefix, &prefix.end(), |key, _| {
        names.push(Bytes::copy_from_slice(keys::parse_xattr(key)?.1));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(names)
}

/// Writes an attribute and sets its marks in the inode. The caller saves the inode.
pub fn put(txn: &mut Txn<'_>, volume: u32, inode: &mut Inode, name: &[u8], value: Bytes) {
    txn.put(&keys::xattr(volume, inode.ino, name), &Xattr(value));
    inode.xattrs |= marks_of(name);
}

/// Gives a new inode the flag no-trash of its directory. The caller saves the inode.
pub(in crate::apply) fn inherit_flag(txn: &mut Txn<'_>, cx: &Context<'_>, dir: &Inode, child: &mut Inode) {
    if flags::bypasses_trash(dir) && !flags::lacks_own(cx, child) {
        put(txn, cx.volume, child, NO_TRASH, Bytes::new());
    }
}

/// Removes an attribute and its marks. The caller saves the inode.
pub fn remove(txn: &mut Txn<'_>, volume: u32, inode: &mut Inode, name: &[u8]) -> Result<(), StoreError> {
    txn.delete(&keys::xattr(volume, inode.ino, name));
    inode.xattrs = names(txn, volume, inode.ino)?.iter().fold(0, |marks, name| marks | marks_of(name));
    Ok(())
}

/// Removes file capabilities after a change of data or owner, also by root (capabilities(7)). The caller saves the
/// inode.
pub fn drop_capability(txn: &mut Txn<'_>, volume: u32, inode: &mut Inode) -> Result<(), StoreError> {
    if inode.xattrs & mark::CAPABILITY == 0 { Ok(()) } else { remove(txn, volume, inode, CAPABILITY) }
}

/// Deletes all attributes of an inode that is deleted.
pub fn delete_all(txn: &mut Txn<'_>, volume: u32, ino: u64) -> Result<(), StoreError> {
    for name in names(txn, volume, ino)? {
        txn.delete(&keys::xattr(volume, ino, &name));
    }
    Ok(())
}
