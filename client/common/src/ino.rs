//! The inode number. Messages, notes and the kernel have it as a bare `u64`: it is converted where those are built or
//! read, and nowhere else.

use holdfast_proto::pb;
use std::fmt;

/// The number of an inode in its volume. It is printed as the bare number. The default is `Ino::NONE`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(transparent)]
pub struct Ino(u64);

impl Ino {
    /// The root directory of the volume, which need not be that of a mount.
    pub const ROOT: Ino = Ino(holdfast_proto::ROOT_INO);

    /// What the cluster sends in place of an inode that is absent or unknown.
    pub const NONE: Ino = Ino(0);

    pub const fn new(number: u64) -> Ino {
        Ino(number)
    }

    pub const fn get(self) -> u64 {
        self.0
    }
}

/// The messages that are passed around as they came from the cluster.
pub trait HasIno {
    fn ino(&self) -> Ino;
}

impl HasIno for pb::Attr {
    fn ino(&self) -> Ino {
        Ino(self.ino)
    }
}

impl HasIno for pb::DirEntry {
    fn ino(&self) -> Ino {
        Ino(self.ino)
    }
}

impl fmt::Debug for Ino {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, formatter)
    }
}

impl fmt::Display for Ino {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, formatter)
    }
}
