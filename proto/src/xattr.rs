//! Pure: the extended attributes with a meaning for the filesystem, and the marks by which an inode shows which ones it
//! has. Marks save requests for missing attributes.

use crate::pb::mutation::Op;

/// POSIX ACL of the inode itself (acl(5)).
pub const ACL_ACCESS: &[u8] = b"system.posix_acl_access";
/// Default ACL: a directory gives it to new inodes.
pub const ACL_DEFAULT: &[u8] = b"system.posix_acl_default";
/// File capabilities (capabilities(7)). The next write removes them.
pub const CAPABILITY: &[u8] = b"security.capability";

/// chattr(1)'s `i`. This and the next three are the filesystem's own: no program sees them as attributes.
pub const IMMUTABLE: &[u8] = b"system.holdfast.immutable";
/// chattr(1)'s `a`.
pub const APPEND_ONLY: &[u8] = b"system.holdfast.append_only";
/// chattr(1)'s `s`.
pub const NO_TRASH: &[u8] = b"system.holdfast.no_trash";
/// The file has never had a name. The value is the session that may give it one.
pub const UNNAMED: &[u8] = b"system.holdfast.unnamed";

/// Of an hour in the trash: the directories from which something was removed that it did not keep, u64 LE each.
pub const SKIPPED: &str = "trusted.holdfast.skipped";

/// The directories in a value of `SKIPPED`.
pub fn skipped_in(value: &[u8]) -> Vec<u64> {
    value.as_chunks::<8>().0.iter().map(|bytes| u64::from_le_bytes(*bytes)).collect()
}

pub fn is_own(name: &[u8]) -> bool {
    name == UNNAMED || is_flag(name)
}

pub fn is_flag(name: &[u8]) -> bool {
    name == IMMUTABLE || name == APPEND_ONLY || name == NO_TRASH
}

pub fn is_acl(name: &[u8]) -> bool {
    name == ACL_ACCESS || name == ACL_DEFAULT
}

/// Bits of `Attr.xattrs`.
pub mod mark {
    /// At least one attribute, with any name.
    pub const ANY: u32 = 1;
    pub const ACL_ACCESS: u32 = 2;
    pub const ACL_DEFAULT: u32 = 4;
    pub const CAPABILITY: u32 = 8;
    pub const IMMUTABLE: u32 = 16;
    pub const APPEND_ONLY: u32 = 32;
    pub const UNNAMED: u32 = 64;
    pub const NO_TRASH: u32 = 128;
    /// The flags of chattr(1) that forbid changes.
    pub const FLAGS: u32 = IMMUTABLE | APPEND_ONLY;
}

/// The marks of an inode that has an attribute with this name.
pub fn marks_of(name: &[u8]) -> u32 {
    mark::ANY
        | match name {
            ACL_ACCESS => mark::ACL_ACCESS,
            ACL_DEFAULT => mark::ACL_DEFAULT,
            CAPABILITY => mark::CAPABILITY,
            IMMUTABLE => mark::IMMUTABLE,
            APPEND_ONLY => mark::APPEND_ONLY,
            NO_TRASH => mark::NO_TRASH,
            UNNAMED => mark::UNNAMED,
            _ => 0,
        }
}

/// Whether these marks prove that the inode has no attribute with this name.
pub fn is_absent(marks: u32, name: &[u8]) -> bool {
    let brings = marks_of(name);
    marks & brings != brings
}

/// Whether an operation changes an attribute `security.*` for a token that is not root's. Capabilities may be removed,
/// because each write does that.
pub fn is_denied_to_token(uid: u32, op: &Op) -> bool {
    let name = match op {
        Op::SetXattr(op) => &op.name,
        Op::RemoveXattr(op) if op.name != CAPABILITY => &op.name,
        _ => return false,
    };
    uid != 0 && name.starts_with(b"security.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_rule_out_what_is_not_there_and_nothing_else() {
        assert!(is_absent(0, b"user.a") && is_absent(0, ACL_ACCESS));
        assert!(!is_absent(mark::ANY, b"user.a"));
        assert!(is_absent(mark::ANY, CAPABILITY));
        assert!(!is_absent(marks_of(CAPABILITY), CAPABILITY));
        assert!(is_absent(marks_of(ACL_ACCESS), ACL_DEFAULT));
    }
}
