//! Xattr: replies to getxattr(2) and listxattr(2), and maps the user and group ids in ACLs between machine and volume.
//!
//! `ls -l` asks for the SELinux label of each file. Where the kernel has no SELinux, the answer is EOPNOTSUPP, as on
//! NFS, and `ls` asks only once. A label that a copy has brought along can be read all the same.

use crate::control;
use bytes::Bytes;
use fuser::{Errno, ReplyXattr};
use holdfast_common::error::ClientError;
use holdfast_common::metrics;
use holdfast_proto::FsErrno;
use holdfast_proto::acl::{Acl, Tag};
use holdfast_proto::xattr::is_acl;
use holdfast_vfs::ids::IdMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::LazyLock;

/// `size` is that of the caller's buffer, bytes. 0 asks for the length of the value. ERANGE: the buffer is too small.
pub fn reply(reply: ReplyXattr, size: u32, value: &[u8]) {
    match size as usize {
        0 => reply.size(value.len() as u32),
        room if room < value.len() => reply.error(Errno::ERANGE),
        _ => reply.data(value),
    }
}

/// The value of an attribute that the mount itself has (control.rs).
pub fn of_mount(name: &OsStr) -> Option<String> {
    match name.as_bytes() {
        name if name == control::DAEMON_XATTR.to_bytes() => Some(std::process::id().to_string()),
        name if name == control::KEEPER_XATTR.to_bytes() => Some(std::os::unix::process::parent_id().to_string()),
        name if name == control::TOTALS_XATTR.to_bytes() => Some(metrics::totals()),
        _ => None,
    }
}

/// How getxattr(2) fails. `ls -l` asks each file for its SELinux label, unless it learns that there are none.
pub fn failure(name: &[u8], error: ClientError) -> ClientError {
    static HAS_SELINUX: LazyLock<bool> =
        LazyLock::new(|| std::fs::read_to_string("/proc/filesystems").is_ok_and(|known| known.contains("selinuxfs")));
    let is_label = name == b"security.selinux" && error == FsErrno::NoData.into();
    if is_label && !*HAS_SELINUX { FsErrno::OpNotSupp.into() } else { error }
}

/// A value with the ids of the volume.
pub(crate) fn to_volume(ids: &IdMap, name: &OsStr, value: &[u8]) -> Bytes {
    let mapped = rewrite(ids, name.as_bytes(), value, |tag| match tag {
        Tag::User(uid) => Tag::User(ids.uid_to_volume(uid)),
        Tag::Group(gid) => Tag::Group(ids.gid_to_volume(gid)),
        other => other,
    });
    mapped.unwrap_or_else(|| Bytes::copy_from_slice(value))
}

/// A value with the ids of this machine.
pub(crate) fn to_local(ids: &IdMap, name: &[u8], value: Bytes) -> Bytes {
    let mapped = rewrite(ids, name, &value, |tag| match tag {
        Tag::User(uid) => Tag::User(ids.uid_to_local(uid)),
        Tag::Group(gid) => Tag::Group(ids.gid_to_local(gid)),
        other => other,
    });
    mapped.unwrap_or(value)
}

/// None: nothing to map. A malformed ACL stays as it is, and the server refuses it.
fn rewrite(ids: &IdMap, name: &[u8], value: &[u8], map: impl Fn(Tag) -> Tag) -> Option<Bytes> {
    if ids.is_plain() || !is_acl(name) {
        return None;
    }
    let acl = Acl::parse(value).ok().flatten()?;
    Some(acl.map_tags(map).encode().into())
}
