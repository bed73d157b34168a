//! What a request works on, and which abandoned work it must wait for.

use crate::inodes::file_locks::{Close, Trigger};
use crate::ops::set_lock::LockRequest;
use crate::{Fh, NameInDir, Vfs};
use holdfast_meta::MetaApi;
use holdfast_notes::kinds::Closing;

#[derive(Clone, Debug, Default)]
pub struct Footprint {
    pub kind: Kind,
    pub ino: u64,
    /// As `Caller::pid`.
    pub thread: u32,
    /// The open files that it uses.
    pub handles: [Option<Fh>; 2],
    /// The names that it changes.
    pub names: Vec<NameInDir>,
}

#[derive(Clone, Copy, Debug, Default)]
pub enum Kind {
    /// It waits for no other request. A change may be waiting for it, as for a read of pages.
    #[default]
    Unordered,
    /// The same for the pages of a mapping.
    WritesBack,
    /// It must see earlier changes of its inode or its names.
    Observes,
    /// The same for an open, which the kernel may have reached through cached names.
    Opens,
    ChangesInode,
    ChangesNames,
    Syncs,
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

    pub fn changing(parent: u64, name: &bytes::Bytes) -> Footprint {
        Footprint { names: vec![NameInDir { parent, name: name.clone() }], ..Footprint::of(Kind::ChangesNames) }
    }

    /// Whether other processes can see an effect of the request.
    pub(super) fn is_change(&self) -> bool {
        match self.kind {
            Kind::ChangesInode | Kind::ChangesNames | Kind::Syncs | Kind::Closes(_) | Kind::Unlocks(_) => true,
            Kind::Unordered | Kind::WritesBack | Kind::Observes | Kind::Opens | Kind::Releases => false,
        }
    }

    /// Whether its system call has a path, which the kernel resolves again after ESTALE.
    pub(super) fn follows_path(&self) -> bool {
        matches!(self.kind, Kind::Opens | Kind::ChangesNames)
    }

    /// Whether this request must see the outcome of an earlier one, as it would have after a reply in time.
    pub(super) fn conflicts_with(&self, earlier: &Footprint) -> bool {
        match (self.kind, earlier.kind) {
            (Kind::Unordered | Kind::WritesBack, _) => false,
            (Kind::Releases, _) => earlier.handles.contains(&self.handles[0]),
            // The data of a closed file may still be discarded, so no new handle shows it.
            (_, Kind::ChangesInode) | (Kind::Opens, Kind::Closes(_)) => self.ino == earlier.ino,
            (_, Kind::ChangesNames) => {
                earlier.names.iter().any(|name| name.parent == self.ino || self.names.contains(name))
            }
            _ => false,
        }
    }
}

impl<M: MetaApi> Vfs<M> {
    /// Whether the request may release a lock.
    pub(super) fn ends_lock(&self, footprint: &Footprint) -> bool {
        let close = match (footprint.kind, footprint.handles[0]) {
            (Kind::Unlocks(_), _) => return true,
            (Kind::Closes(closing), _) => Close::Descriptor { owner: closing.owner },
            (Kind::Releases, Some(fh)) => Close::Last(fh),
            _ => return false,
        };
        self.locks.strongest_released(footprint.ino, Trigger::Close(close)).is_some()
    }
}
