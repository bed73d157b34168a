//! The locks of one file that this mount may hold: a part of what the mount knows about the inode.

use crate::Fh;
use crate::delegation::Authority;
use holdfast_proto::pb;
use std::collections::{BTreeSet, HashMap};
use tokio::time::Instant;

/// Locks of one kind of one owner of one file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Mark {
    /// Requests that are sent or wait.
    pub(super) pending: u32,
    /// The newest request, by a number that is never used again.
    pub(super) newest: u64,
    /// Two requests were under way at the same time, and nobody knows which was decided last.
    pub(super) overlaps: bool,
    pub(super) may_hold: bool,
    pub(super) holds: bool,
    /// The lock that is held, where that is certain.
    pub(super) mode: Option<pb::LockMode>,
}

#[derive(Debug, Default)]
pub(super) struct OwnerLocks {
    pub(super) marks: [Mark; 2],
    /// Descriptors that the owner locked with.
    pub(super) fhs: BTreeSet<Fh>,
    /// The last close of one of these descriptors. Whether the open file has others, only its release tells.
    pub(super) closed: Option<Instant>,
    /// Waits that may stand in the cluster's queue although no thread waits any more: there was no answer.
    pub(super) abandoned: BTreeSet<u64>,
}

impl OwnerLocks {
    pub(super) fn is_idle(&self) -> bool {
        self.marks.iter().all(|mark| mark.pending == 0 && !mark.may_hold) && self.abandoned.is_empty()
    }
}

/// Locks of one file.
#[derive(Debug, Default)]
pub struct FileLocks {
    pub(super) owners: HashMap<u64, OwnerLocks>,
    /// Closes that release locks of this file at the moment.
    pub(super) drops: u32,
    /// Closes that ever released locks of this file.
    pub(super) drops_begun: u64,
    pub(super) authority: Authority,
    /// Requests that are at the cluster.
    pub(super) asking: u32,
    /// When the cluster last kept the decision although a close asked for it.
    pub(super) kept: Option<Instant>,
}

impl FileLocks {
    pub fn is_idle(&self) -> bool {
        let is_plain = matches!(self.authority, Authority::Cluster) && self.asking == 0;
        self.owners.is_empty() && self.drops == 0 && is_plain
    }

    pub(super) fn remove_if_idle(&mut self, owner: u64) {
        if self.owners.get(&owner).is_some_and(OwnerLocks::is_idle) {
            self.owners.remove(&owner);
        }
    }
}
