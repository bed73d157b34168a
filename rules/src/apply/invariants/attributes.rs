//! Checks the targets of symlinks, and extended attributes.

use super::cursor::Cursor;
use super::problem::What;
use super::tally::Tally;
use crate::store::codec::Record;
use crate::store::inode_record::Inode;
use crate::store::records::Xattr;
use crate::store::{StoreError, keys};
use holdfast_proto::acl::Acl;
use holdfast_proto::{pb::FileKind, xattr};

/// Each symlink has one target, and nothing else has any.
pub fn check_target(
    targets: &mut Cursor<'_>,
    ino: u64,
    inode: Option<&Inode>,
    found: &mut Tally,
) -> Result<(), StoreError> {
    let mut needs_target = inode.is_some_and(|inode| inode.kind == FileKind::Symlink);
    while targets.take(ino)?.is_some() {
        found.expect(std::mem::take(&mut needs_target), || What::Target { ino });
    }
    found.expect(!needs_target, || What::NoTarget { ino });
    Ok(())
}

/// Every attribute has an inode, whose marks say so. An ACL agrees with the mode.
pub(crate) fn check_xattrs(
    xattrs: &mut Cursor<'_>,
    ino: u64,
    inode: Option<&Inode>,
    found: &mut Tally,
) -> Result<(), StoreError> {
    let mut wanted = 0;
    while let Some((key, value)) = xattrs.take(ino)? {
        let (_, name) = keys::parse_xattr(key)?;
        wanted |= xattr::marks_of(name);
        match inode.map(|inode| inode.mode) {
            None => found.push(What::XattrInode { ino }),
            Some(mode) if name == xattr::ACL_ACCESS => {
                let acl = Acl::parse(&Xattr::decode(value)?.0).ok().flatten();
                let agrees = acl.is_some_and(|acl| acl.mode_bits() == mode & 0o777 && !acl.is_mode());
                found.expect(agrees, || What::Acl { ino, mode });
            }
            Some(_) => {}
        }
    }
    if let Some(inode) = inode {
        found.expect(inode.xattrs == wanted, || What::Marks { ino, found: inode.xattrs, wanted });
    }
    Ok(())
}
