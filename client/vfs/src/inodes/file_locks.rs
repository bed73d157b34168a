//! The locks of one file that this mount may hold: a part of what the mount knows about the inode.

use crate::Fh;
use holdfast_proto::delegated_locks::DelegatedLocks;
use holdfast_proto::pb;
use std::collections::{BTreeSet, HashMap};
use tokio::time::Instant;

/// Locks of one kind of one owner of one file.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Mark {
    /// Requests that are sent or wait.
    pub(crate) pending: u32,
    /// The newest request, by a number that is never used again.
    pub(crate) newest: u64,
    /// Two requests were under way at the same time, and nobody knows which was decided last.
    pub(crate) overlaps: bool,
    pub(crate) may_hold: bool,
    pub(crate) holds: bool,
    /// The lock that is held, where that is certain.
    pub(crate) mode: Option<pb::LockMode>,
}

#[derive(Debug, Default)]
pub(crate) struct OwnerLocks {
    pub(crate) marks: [Mark; 2],
    /// Descriptors that the owner locked with.
    pub(crate) fhs: BTreeSet<Fh>,
    /// The last close of one of these descriptors. Whether the open file has others, only its release tells.
    pub(crate) closed: Option<Instant>,
    /// Waits that may stand in the cluster's queue although no thread waits any more: there was no answer.
    pub(crate) abandoned: BTreeSet<u64>,
    /// The kernel's requests that are under way. Each waits under its own number.
    pub(crate) requests: BTreeSet<u64>,
    /// Those of an earlier process of the mount that have not come again yet. Only a close cancels their waits.
    pub(crate) inherited: BTreeSet<u64>,
}

impl OwnerLocks {
    pub(crate) fn is_idle(&self) -> bool {
        let has_waits = !self.abandoned.is_empty() || !self.inherited.is_empty();
        self.marks.iter().all(|mark| mark.pending == 0 && !mark.may_hold) && !has_waits
    }
}

/// Who decides about the locks of a file.
#[derive(Debug, Default)]
pub(crate) enum Authority {
    #[default]
    Cluster,
    /// A delegation is asked for, or returned. Until then all requests wait.
    Moves,
    Mount(Delegated),
}

/// The locks of a file that this mount decides about.
#[derive(Debug)]
pub(crate) struct Delegated {
    pub(crate) session: u64,
    /// Names the delegation: the log index at which it was given.
    pub(crate) since: u64,
    pub(crate) locks: DelegatedLocks,
    pub(crate) used: Instant,
}

/// Locks of one file.
#[derive(Debug, Default)]
pub struct FileLocks {
    pub(crate) owners: HashMap<u64, OwnerLocks>,
    /// Closes that release locks of this file at the moment.
    pub(crate) drops: u32,
    /// Closes that ever released locks of this file.
    pub(crate) drops_begun: u64,
    pub(crate) authority: Authority,
    /// Requests that are at the cluster.
    pub(crate) asking: u32,
    /// When the cluster last kept the decision although a close asked for it.
    pub(crate) kept: Option<Instant>,
}

impl FileLocks {
    pub fn is_idle(&self) -> bool {
        let is_plain = matches!(self.authority, Authority::Cluster) && self.asking == 0;
        self.owners.is_empty() && self.drops == 0 && is_plain
    }

    pub(crate) fn remove_if_idle(&mut self, owner: u64) {
        if self.owners.get(&owner).is_some_and(OwnerLocks::is_idle) {
            self.owners.remove(&owner);
        }
    }
}
