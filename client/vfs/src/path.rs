//! Pure: paths, and the names in them.

use bytes::Bytes;
use holdfast_common::Ino;

/// Where an entry is, or will be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameInDir {
    pub parent: Ino,
    pub name: Bytes,
}

/// Which symbolic links of a path are followed. An absolute one begins where the path does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Follow {
    None,
    AllButLast,
    All,
}

/// The names in a path, without empty ones and ".".
pub fn names(path: impl AsRef<[u8]>) -> Vec<Bytes> {
    let names = path.as_ref().split(|byte| *byte == b'/').filter(|name| !name.is_empty() && *name != b".");
    names.map(Bytes::copy_from_slice).collect()
}
