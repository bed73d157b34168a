//! The name of a directory entry, which is checked once, when it becomes a `Name`. And its place in listings.

use crate::{FsErrno, limits::NAME_BYTES_MAX};
use bytes::Bytes;

/// Smallest readdir cookie. 0 starts a listing, 1 and 2 are "." and "..".
const COOKIE_MIN: u64 = 3;

/// The readdir cookie of a name: a hash that never changes. In [3, 2^63), because lseek(2) offsets are signed. FNV-1a,
/// with the finalizer of MurmurHash3 so that names that differ only in the last byte are spread too.
pub fn cookie(name: &[u8]) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for &byte in name {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
    hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    ((hash ^ (hash >> 33)) & (u64::MAX >> 1)).max(COOKIE_MIN)
}

/// The place of a name in a listing. Several names may have one cookie.
pub fn rank(name: &[u8]) -> (u64, &[u8]) {
    (cookie(name), name)
}

/// 1 to 255 bytes, without '/' and NUL, and neither "." nor "..". Not necessarily UTF-8.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Name(Bytes);

impl Name {
    /// # Errors
    /// ENAMETOOLONG over 255 bytes; ENOENT if empty; EINVAL for '/', NUL, "." and "..".
    pub fn new(bytes: Bytes) -> Result<Name, FsErrno> {
        if bytes.len() > NAME_BYTES_MAX {
            return Err(FsErrno::NameTooLong);
        }
        if bytes.is_empty() {
            return Err(FsErrno::NoEnt);
        }
        if &bytes[..] == b"." || &bytes[..] == b".." || bytes.iter().any(|&b| b == b'/' || b == 0) {
            return Err(FsErrno::Inval);
        }
        Ok(Name(bytes))
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn into_bytes(self) -> Bytes {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookies_never_change_and_leave_room_for_dots() {
        assert_eq!(cookie(b"a"), 0x02a2_a958_a9be_ce5b);
        for n in 0..10_000_u32 {
            assert!((COOKIE_MIN..1 << 63).contains(&cookie(&n.to_le_bytes())));
        }
    }

    #[test]
    fn names_are_bounded_and_plain() {
        let name = |s: &[u8]| Name::new(Bytes::copy_from_slice(s));
        assert!(name(&[b'a'; 255]).is_ok());
        assert_eq!(name(&[b'a'; 256]), Err(FsErrno::NameTooLong));
        assert_eq!(name(b""), Err(FsErrno::NoEnt));
        for bad in [&b"."[..], b"..", b"a/b", b"a\0b"] {
            assert_eq!(name(bad), Err(FsErrno::Inval));
        }
        assert!(name(&[0xff, 0xfe]).is_ok());
    }
}
