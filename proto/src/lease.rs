//! Pure: what a client's lease of a directory covers. The leader and the client must agree on it.

use crate::TRASH_INO;
use crate::pb::{self, FileKind};

/// Set in the number of a link group. No inode has it.
const LINK_GROUP: u64 = 1 << 63;
/// Both bits are set in the scope of a path lease.
const PATH: u64 = LINK_GROUP | TRASH_INO;
/// Inode numbers in one link group.
const LINK_GROUP_INOS: u64 = 4_096;
/// Clients cache no longer value of an extended attribute.
pub const XATTR_BYTES_MAX: usize = 4_096;

/// The directory whose lease covers these attributes; 0: none.
pub fn covering(attr: &pb::Attr) -> u64 {
    match attr.kind() {
        _ if attr.nlink == 0 => 0,
        FileKind::Directory => attr.ino,
        _ => attr.parent,
    }
}

/// The link group of a file that has names in several directories. It is leased like a directory, and holds all such
/// files of a range of inode numbers. Files that were created together are usually linked together.
pub fn link_group(ino: u64) -> u64 {
    LINK_GROUP | (ino / LINK_GROUP_INOS)
}

pub fn is_link_group(scope: u64) -> bool {
    scope & PATH == LINK_GROUP
}

/// The scope of a directory's path lease, which covers only its name, owner, mode and ACL. The trash has none.
pub fn path_scope(dir: u64) -> Option<u64> {
    (dir < TRASH_INO).then_some(PATH | dir)
}

/// The directory or link group whose lease covers these attributes; 0: none.
pub fn scope(attr: &pb::Attr) -> u64 {
    match covering(attr) {
        0 if attr.nlink > 0 => link_group(attr.ino),
        dir => dir,
    }
}
