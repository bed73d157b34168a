//! Permits to change something by an ioctl. The kernel never refuses an ioctl, not even through a read-only bind mount,
//! which is all that a container may have. But it lets nobody set an attribute there. So who wants to change something
//! first sets one (`control::PERMIT_XATTR`), on the same directory.

use parking_lot::Mutex;
use std::collections::VecDeque;

/// Each is used at once. Those of programs that were killed before are forgotten.
const PERMITS_MAX: usize = 1024;

/// Directories, each with a random number that only the one who asked knows.
#[derive(Debug, Default)]
pub struct Permits(Mutex<VecDeque<(u64, u64)>>);

impl Permits {
    pub fn give(&self, dir: u64, number: u64) {
        let mut given = self.0.lock();
        given.truncate(PERMITS_MAX - 1);
        given.push_front((dir, number));
    }

    /// Whether there was one. It is good for one time.
    pub fn take(&self, dir: u64, number: u64) -> bool {
        let mut given = self.0.lock();
        let found = given.iter().position(|permit| *permit == (dir, number));
        found.and_then(|at| given.remove(at)).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permit_is_for_one_directory_and_one_time() {
        let permits = Permits::default();
        permits.give(3, 7);
        assert!(!permits.take(4, 7) && !permits.take(3, 8));
        assert!(permits.take(3, 7) && !permits.take(3, 7));
        (0..2 * PERMITS_MAX as u64).for_each(|number| permits.give(3, number));
        assert!(!permits.take(3, 0) && permits.take(3, PERMITS_MAX as u64));
    }
}
