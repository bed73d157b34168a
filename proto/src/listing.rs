//! Pure: the bound of a `ListingsQuery`, and its entries.

use crate::pb;

/// Most directories in one query.
pub const STARTS_MAX: usize = 128;

impl From<pb::DirEntry> for pb::ListedEntry {
    fn from(pb::DirEntry { name, ino, kind, cookie, attr }: pb::DirEntry) -> pb::ListedEntry {
        pb::ListedEntry { name, ino, kind, cookie, attr, ..Default::default() }
    }
}
