//! Hides the trash from programs. A removed inode has a name there, but shows the link count 0 and takes no new link,
//! as in a volume without a trash. Programs such as Python's filelock see by that count that their lock file is gone.
//!
//! Root also reaches removed files by their names in the trash. Those are ordinary files unless they are open here.

use super::Attributes;
use holdfast_common::lru::Lru;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::{TRASH_INO, pb};
use parking_lot::Mutex;

/// Each use of a path looks its name up again.
const VISITED_MAX: usize = 16_384;

/// The files that were looked up in the trash, each with its ctime. A later removal has another ctime.
#[derive(Debug, Default)]
pub(super) struct Visited(Mutex<Lru<Ino, Option<pb::TimeSpec>, VISITED_MAX>>);

/// Whether the inode's only name is in an hour directory of the trash. Their numbers follow that of the trash.
pub(crate) fn is_in_trash(attr: &pb::Attr) -> bool {
    (TRASH_INO + 1..=TRASH_INO + (1 << 32)).contains(&attr.parent)
}

impl Attributes {
    pub(super) fn hide_trash(&self, attr: &mut pb::Attr) {
        if !is_in_trash(attr) {
            return;
        }
        let is_visited = self.visited.0.lock().peek(&attr.ino()) == Some(&attr.ctime);
        if !is_visited || self.inodes.is_open(attr.ino()) {
            attr.nlink = 0;
        }
    }

    /// Whether a link(2) of this inode may have come by its name in the trash.
    pub(crate) fn is_named_by_trash(&self, ino: Ino) -> bool {
        let is_visited = self.visited.0.lock().peek(&ino).is_some();
        is_visited && !self.inodes.is_open(ino)
    }

    /// A name has led to these attributes.
    pub(crate) fn looked_up(&self, attr: &pb::Attr) {
        if is_in_trash(attr) && attr.kind() != pb::FileKind::Directory {
            self.visited.0.lock().insert(attr.ino(), attr.ctime);
        }
    }
}
