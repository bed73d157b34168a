//! What programs see of data that is not committed yet: its size and its times. Both stay true after the commit.

use super::Files;
use crate::file_state::Shown;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::pb;
use std::time::Instant;

impl Files {
    /// Puts size and times of uncommitted writes into attributes. `mtime_is_set`: utimensat(2) came after them.
    /// `is_final`: as far as they are known now, so the answer is not `Unsure`.
    pub fn show_uncommitted(&self, attr: &mut pb::Attr, mtime_is_set: bool, is_final: bool) -> Shown {
        let Some(inode) = self.get(attr.ino()) else { return Shown::Committed };
        inode.change(|state| state.show(attr, mtime_is_set, is_final, |moment| self.meta.time_at(moment)))
    }

    /// As `FileState::is_displaced`.
    pub fn is_displaced(&self, ino: Ino) -> bool {
        self.get(ino).is_some_and(|inode| inode.state.lock().is_displaced())
    }

    pub fn has_waiting_appends(&self, ino: Ino) -> bool {
        self.get(ino).is_some_and(|inode| inode.state.lock().dirty().appended_at().is_some())
    }

    /// Whether there are times that wait.
    pub fn has_times(&self, ino: Ino) -> bool {
        self.get(ino).is_some_and(|inode| inode.state.lock().waiting_times().is_some())
    }

    /// Puts times that wait into attributes. True if the mtime is one of them.
    pub fn show_times(&self, attr: &mut pb::Attr) -> bool {
        let Some(inode) = self.get(attr.ino()) else { return false };
        let state = inode.state.lock();
        let Some(times) = state.waiting_times() else { return false };
        attr.atime = times.atime.or(attr.atime);
        attr.mtime = times.mtime.or(attr.mtime);
        times.mtime.is_some()
    }

    /// Lets the next commit set the times, as after a write. False: no commit that is still to begin gives the file at
    /// least this size.
    pub fn touch_with_commit(&self, ino: Ino, size: u64) -> bool {
        self.get(ino).is_some_and(|inode| inode.change(|state| state.touch_with_commit(size, Instant::now())))
    }
}
