//! Pure: which keys of objects are paths, and how an imported slice lies in its object
//! (client/admin/src/transfer/import/imports.md).

use crate::limits::{CHUNK_BYTES, IMPORT_KEY_BYTES_MAX, IMPORT_VERSION_BYTES_MAX, NAME_BYTES_MAX};
use crate::pb;

/// Extended attribute of an imported empty file, which has no piece that could name its object. The value is an Origin.
pub const EMPTY_ORIGIN: &[u8] = b"trusted.holdfast.origin";

/// The directories in a key, each with its slash, and the name of its file. A folder marker has an empty name.
pub fn split_key(key: &[u8]) -> (&[u8], &[u8]) {
    key.split_at(key.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1))
}

/// The names in a key that `check_key` accepts, or in its directories.
pub fn names_in(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    key.split(|byte| *byte == b'/').filter(|name| !name.is_empty())
}

/// # Errors
/// Why a key is neither the path of a file nor, with a slash at its end, that of a directory.
pub fn check_key(key: &[u8]) -> Result<(), &'static str> {
    if key.len() > IMPORT_KEY_BYTES_MAX {
        return Err("its key is longer than 1024 bytes");
    }
    key.strip_suffix(b"/").unwrap_or(key).split(|byte| *byte == b'/').try_for_each(|name| match name {
        b"" => Err("its key has an empty name: two slashes in a row, or one at the beginning"),
        b"." | b".." => Err("its key has . or .. as a name"),
        _ if name.len() > NAME_BYTES_MAX => Err("a name in its key is longer than 255 bytes"),
        _ if name.contains(&0) => Err("its key has a NUL byte"),
        _ => Ok(()),
    })
}

/// Whether a request can name this version in a header.
pub fn is_version(version: &str) -> bool {
    (1..=IMPORT_VERSION_BYTES_MAX).contains(&version.len()) && !version.contains(|c: char| c.is_control() || c == '"')
}

/// An object has one slice for each chunk of its file.
pub fn slices_count(size: u64) -> u64 {
    size.div_ceil(CHUNK_BYTES.into())
}

impl pb::Origin {
    /// Whether it names an object that has all bytes of this piece.
    pub fn has(&self, piece: &pb::Piece) -> bool {
        let is_object = self.source != 0 && check_key(&self.key).is_ok() && is_version(&self.version);
        is_object
            && piece.slice_id != 0
            && piece.slice_len != 0
            && u64::from(piece.slice_offset) + u64::from(piece.len) <= u64::from(piece.slice_len)
            && self.offset.checked_add(piece.slice_len.into()).is_some_and(|end| end <= self.size)
    }

    /// Whether both are in the same version of the same object.
    pub fn is_same_object(&self, other: &pb::Origin) -> bool {
        (self.source, &self.key, &self.version, self.size) == (other.source, &other.key, &other.version, other.size)
    }

    /// Bytes that it adds to a message.
    pub fn text_bytes(&self) -> usize {
        self.key.len() + self.version.len()
    }
}

impl pb::Source {
    /// How to reach it with these credentials.
    pub fn storage(&self, credentials: Option<pb::Storage>) -> pb::Storage {
        let pb::Source { kind, url, options, .. } = self.clone();
        pb::Storage { kind, url, options, ..credentials.unwrap_or_default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_that_stay_below_their_directory_are_paths() {
        for key in ["a", "a/b", "a/", "a b/...", ".a/..b", "a\nb"] {
            assert_eq!(check_key(key.as_bytes()), Ok(()), "{key}");
        }
        for key in ["", "/", "/a", "a//b", "a//", "..", "a/../b", "a/./", "a\0", &"n".repeat(256), &"n/".repeat(513)] {
            assert!(check_key(key.as_bytes()).is_err(), "{key}");
        }
        assert_eq!([split_key(b"a/b/c"), split_key(b"a/")], [(&b"a/b/"[..], &b"c"[..]), (b"a/", b"")]);
    }
}
