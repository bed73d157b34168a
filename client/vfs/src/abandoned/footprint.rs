//! What a request works on, and which abandoned work it must wait for.

use crate::Fh;
use crate::lock_request::LockRequest;
use holdfast_common::Ino;
use holdfast_notes::kinds::Closing;

#[derive(Clone, Debug, Default)]
pub struct Footprint {
    pub kind: Kind,
    pub ino: Ino,
    /// As `Caller::pid`.
    pub thread: u32,
    /// The open files that it uses.
    pub handles: [Option<Fh>; 2],
}

#[derive(Clone, Copy, Debug, Default)]
pub enum Kind {
    /// It waits for no other request. A change may be waiting for it.
    #[default]
    Unordered,
    /// The same for a read of data.
    Reads,
    /// The same for the pages of a mapping.
    WritesBack,
    /// It must see earlier changes of its inode.
    Observes,
    /// The same for an open.
    Opens,
    ChangesInode,
    Closes(Closing),
    Unlocks(LockRequest),
    Releases,
}

impl Footprint {
    pub fn of(kind: Kind) -> Footprint {
        Footprint { kind, ..Footprint::default() }
    }

    pub fn through(kind: Kind, fh: Fh) -> Footprint {
        Footprint { handles: [Some(fh), None], ..Footprint::of(kind) }
    }

    /// Whether this request must see the outcome of an earlier one, as it would have after a reply in time.
    pub(super) fn conflicts_with(&self, earlier: &Footprint) -> bool {
        match (self.kind, earlier.kind) {
            (Kind::Unordered | Kind::Reads | Kind::WritesBack, _) => false,
            (Kind::Releases, _) => earlier.handles.contains(&self.handles[0]),
            // The data of a closed file may still be discarded, so no new handle shows it.
            (_, Kind::ChangesInode) | (Kind::Opens, Kind::Closes(_)) => self.ino == earlier.ino,
            _ => false,
        }
    }
}
