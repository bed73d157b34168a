//! Permits to change something by an ioctl. The kernel never refuses an ioctl, not even through a read-only bind mount,
//! which is all that a container may have. But it lets nobody set an attribute there. So who wants to change something
//! first sets one (`control::PERMIT_XATTR`), on the same directory.

use holdfast_common::Ino;
use holdfast_notes::kinds::Permit;
use holdfast_notes::{Found, Key, Notes};
use parking_lot::Mutex;
use std::collections::VecDeque;

/// Each is used at once. The oldest ones are forgotten.
const PERMITS_MAX: usize = 1024;

/// Directories, each with a random number that only the one who asked knows.
#[derive(Debug, Default)]
pub struct Permits {
    notes: Notes,
    /// As `Permit::is_source`.
    are_sources: bool,
    given: Mutex<VecDeque<(Key, Permit)>>,
}

impl Permits {
    /// With those that an earlier process of the mount has given.
    pub fn new(notes: Notes, are_sources: bool, found: &Found) -> Permits {
        let mut given: Vec<_> = found.all::<Permit>().filter(|(_, permit)| permit.is_source == are_sources).collect();
        given.sort_by_key(|(_, permit)| (permit.used_by != 0, std::cmp::Reverse(permit.used_by)));
        Permits { notes, are_sources, given: Mutex::new(given.into()) }
    }

    pub fn give(&self, dir: Ino, number: u64) {
        let (mut given, permit) = (self.given.lock(), Permit { is_source: self.are_sources, used_by: 0 });
        given.push_front(((dir.get(), number), permit));
        let kept = given.len().min(PERMITS_MAX);
        self.notes.edit(|edit| {
            given.range(kept..).for_each(|(key, _)| edit.remove::<Permit>(*key));
            edit.put((dir.get(), number), &permit);
        });
        given.truncate(kept);
    }

    /// Whether there was one. It is good for one request, which may come again in the next process.
    pub fn take(&self, dir: Ino, number: u64, request: u64) -> bool {
        let mut given = self.given.lock();
        let found = given
            .iter_mut()
            .find(|(key, permit)| *key == (dir.get(), number) && [0, request].contains(&permit.used_by));
        let Some((key, permit)) = found else { return false };
        permit.used_by = request;
        self.notes.put(*key, permit);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permit_is_for_one_directory_and_one_request() {
        let permits = Permits::default();
        permits.give(Ino::new(3), 7);
        assert!(!permits.take(Ino::new(4), 7, 2) && !permits.take(Ino::new(3), 8, 2));
        assert!(permits.take(Ino::new(3), 7, 2) && !permits.take(Ino::new(3), 7, 4) && permits.take(Ino::new(3), 7, 2));
        (0..2 * PERMITS_MAX as u64).for_each(|number| permits.give(Ino::new(3), number));
        assert!(!permits.take(Ino::new(3), 0, 6) && permits.take(Ino::new(3), PERMITS_MAX as u64, 6));
    }
}
