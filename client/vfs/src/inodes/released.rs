//! What version 0.4 offered and the client no longer uses: a record of the data version of the kernel's pages.

use super::Inodes;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};

/// 0: unknown.
#[derive(Debug, Default)]
pub(super) struct PagesVersion(pub u64);

impl PagesVersion {
    pub fn flushed(&mut self, own: &RangeInclusive<u64>) {
        if self.0 != 0 && own.contains(&self.0) {
            self.0 = *own.end();
        }
    }
}

/// The data version that the kernel's pages will have. At an open the kernel is told to drop its old pages. It has done
/// so when it sends the next request about the same handle.
#[derive(Debug, Default)]
pub struct NewPages {
    /// 0: nothing pending.
    version: AtomicU64,
    /// `Table::pages_lost` at the open.
    pages_lost: u64,
}

impl Inodes {
    /// Whether the kernel's pages of an inode are those of `version`.
    pub fn has_pages_of(&self, ino: u64, version: u64) -> bool {
        self.table.lock().inodes.peek(&ino).is_some_and(|inode| inode.pages.0 == version)
    }

    /// For an open that makes the kernel drop its old pages, if `version` says so.
    pub fn new_pages(&self, version: Option<u64>) -> NewPages {
        let version = AtomicU64::new(version.unwrap_or(0));
        NewPages { version, pages_lost: self.table.lock().pages_lost }
    }

    /// The kernel has sent a request about a handle: it has dropped what the open told it to drop.
    pub fn pages_are_dropped(&self, ino: u64, new: &NewPages) {
        if new.version.load(Ordering::Relaxed) == 0 {
            return;
        }
        let mut table = self.table.lock();
        let version = new.version.swap(0, Ordering::Relaxed);
        if version != 0 && new.pages_lost == table.pages_lost {
            // A lock may have brought newer pages since the open.
            let pages = &mut table.inodes.get_or_default(ino).pages.0;
            *pages = version.max(*pages);
        }
    }

    /// The kernel has dropped all pages older than `version`.
    pub fn pages_are(&self, ino: u64, version: u64) {
        self.table.lock().inodes.get_or_default(ino).pages.0 = version;
    }

    /// The kernel's pages may have what the file does not: lost data, or data in another place. The next open makes the
    /// kernel drop them.
    pub fn pages_are_wrong(&self, ino: u64) {
        let mut table = self.table.lock();
        table.pages_lost += 1;
        if let Some(inode) = table.inodes.peek_mut(&ino) {
            inode.pages.0 = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn the_released_functions_still_track_the_version_of_pages() {
        let inodes = Inodes::new(Duration::ZERO);
        inodes.opening(7);
        inodes.flushed(7, &(3..=5));
        assert!(!inodes.has_pages_of(7, 5), "nothing is known of them");
        let [first, early, late] = [3; 3].map(|version| inodes.new_pages(Some(version)));
        inodes.pages_are_dropped(7, &first);
        assert!(inodes.has_pages_of(7, 3) && !inodes.has_pages_of(7, 4));
        inodes.flushed(7, &(3..=5));
        inodes.pages_are_dropped(7, &early);
        assert!(inodes.has_pages_of(7, 5));
        inodes.flushed(7, &(6..=8));
        assert!(!inodes.has_pages_of(7, 8), "somebody else wrote version 6");

        inodes.pages_are_wrong(7);
        inodes.pages_are_dropped(7, &late);
        assert!(!inodes.has_pages_of(7, 3) && !inodes.has_pages_of(7, 5));
        inodes.pages_are(7, 3);
        assert!(inodes.has_pages_of(7, 3));
        inodes.session_is_lost();
        assert!(!inodes.has_pages_of(7, 3));
    }
}
