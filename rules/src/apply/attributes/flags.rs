//! The flags of chattr(1): immutable, append-only and no-trash. Each is an extended attribute that no program sees, so
//! the marks of an inode show it, and backups have it. All checks refuse with EPERM, also for root.

use crate::apply::context::{Context, Ruling};
use crate::store::inode_record::Inode;
use holdfast_proto::FsErrno;
use holdfast_proto::features::Feature;
use holdfast_proto::xattr::{self, NO_TRASH, mark};

fn refuse(inode: &Inode, marks: u32) -> Ruling<()> {
    if inode.xattrs & marks == 0 { Ok(()) } else { Err(FsErrno::Perm.into()) }
}

/// Whether this attribute is a flag, at the cluster's level.
pub fn is_one(cx: &Context<'_>, name: &[u8]) -> bool {
    xattr::is_flag(name) && cx.supports(if name == NO_TRASH { Feature::TrashExemptions } else { Feature::FileFlags })
}

/// For setting or clearing a flag. Only no-trash is also for the owner.
pub(super) fn check_sets(cx: &Context<'_>, inode: &Inode, name: &[u8]) -> Ruling<()> {
    let may_set = cx.is_root() || (name == NO_TRASH && cx.is_owner(inode) && inode.xattrs & mark::FLAGS == 0);
    if may_set && (inode.is_regular() || inode.is_dir()) { Ok(()) } else { Err(FsErrno::Perm.into()) }
}

pub(in crate::apply) fn bypasses_trash(inode: &Inode) -> bool {
    inode.xattrs & mark::NO_TRASH != 0
}

/// Whether the flag no-trash of its directory counts for an inode, because chattr(1) could not clear one of its own.
pub(in crate::apply) fn lacks_own(cx: &Context<'_>, inode: &Inode) -> bool {
    !inode.is_regular() && !inode.is_dir() && cx.supports_with_mount(Feature::FlaglessLinks)
}

/// For a new entry of a directory, and for more data behind the end of a file.
pub(crate) fn check_grows(inode: &Inode) -> Ruling<()> {
    refuse(inode, mark::IMMUTABLE)
}

/// Whether no write may change the file: it is immutable, or part of a snapshot.
pub fn is_frozen(file: &Inode) -> bool {
    file.read_only || file.xattrs & mark::IMMUTABLE != 0
}

/// For every other change, also of the inode's names.
pub(crate) fn check_changes(inode: &Inode) -> Ruling<()> {
    refuse(inode, mark::FLAGS)
}

/// For data from this offset on.
pub fn check_writes(file: &Inode, offset: u64) -> Ruling<()> {
    if offset < file.size { check_changes(file) } else { check_grows(file) }
}

#[cfg(test)]
mod tests {
    use crate::apply::test_fs::TestFs;
    use holdfast_proto::FsErrno;

    /// What a mount refuses before it asks.
    #[test]
    fn no_client_writes_past_a_flag_and_only_root_changes_one() {
        let mut fs = TestFs::new();
        let ino = fs.create("f", 0o666).expect("makes").ino;
        fs.write(ino, 0, 10).expect("writes");
        fs.set_xattr(ino, "system.holdfast.append_only", b"", 0).expect("sets");
        assert_eq!([9, 10].map(|offset| fs.write(ino, offset, 1).map(drop)), [Err(FsErrno::Perm), Ok(())]);
        assert_eq!(fs.copy((ino, 0), (ino, 5), 1).map(drop), Err(FsErrno::Perm));
        fs.set_xattr(ino, "system.holdfast.immutable", b"", 0).expect("sets");
        assert_eq!(fs.write(ino, 11, 1).map(drop), Err(FsErrno::Perm));
        assert_eq!(fs.list_xattr(ino), Ok(vec![]));
        fs.become_user(7, 7);
        assert_eq!(fs.remove_xattr(ino, "system.holdfast.immutable").map(drop), Err(FsErrno::Perm));
        fs.check();
    }
}
