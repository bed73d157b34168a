//! Pure: what the flags immutable and append-only of chattr(1) forbid.

use crate::Access;
use holdfast_proto::xattr::mark;
use holdfast_proto::{FsErrno, pb};

/// # Errors
/// EPERM: the file may not be opened in this way.
pub(crate) fn check_flags(attr: &pb::Attr, access: Access) -> Result<(), FsErrno> {
    if access.writes && forbids(attr.xattrs, access.appends) { Err(FsErrno::Perm) } else { Ok(()) }
}

/// Whether these marks forbid a write.
pub(crate) fn forbids(marks: u32, appends: bool) -> bool {
    marks & if appends { mark::IMMUTABLE } else { mark::FLAGS } != 0
}
