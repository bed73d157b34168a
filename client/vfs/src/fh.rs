//! The number of a handle. The tables of handles, inodes and locks all name it.

use crate::LockOwner;
use holdfast_notes::kinds::Closing;

/// Number of an open file or directory, as the kernel keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Fh(pub u64);

impl Fh {
    /// The close of this file by an owner of locks that does not exit.
    pub fn closed_by(self, owner: LockOwner) -> Closing {
        Closing { fh: self.0, owner: owner.get(), exiting: None }
    }

    /// The open file as the owner of its locks, for callers that have no kernel to number them.
    pub fn as_owner(self) -> LockOwner {
        LockOwner::new(self.0)
    }
}
