//! The number of a handle. The tables of handles, inodes and locks all name it.

/// Number of an open file or directory, as the kernel keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Fh(pub u64);
