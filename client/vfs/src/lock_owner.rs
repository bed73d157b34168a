//! The owner of a lock. Messages, notes and the kernel have it as a bare `u64`.

use std::fmt;

/// The kernel's number of a process, or of an open file description. It is printed as the bare number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LockOwner(u64);

impl LockOwner {
    /// The owner for a close that ends no lock.
    pub const NONE: LockOwner = LockOwner(0);

    pub const fn new(number: u64) -> LockOwner {
        LockOwner(number)
    }

    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Debug for LockOwner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, formatter)
    }
}

impl fmt::Display for LockOwner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, formatter)
    }
}
