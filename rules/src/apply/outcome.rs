//! How a mutation ended, and what other clients must hear of it.

use crate::store::Batch;
use bytes::Bytes;
use holdfast_proto::{FsErrno, pb};

/// How one mutation ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Done. The bytes are the encoded reply message.
    Reply(Bytes),
    /// Refused with a POSIX error. Nothing was written.
    Refused(FsErrno),
    /// The request breaks the protocol: unknown session, sequence out of order, malformed. Nothing was written.
    Failed(pb::FailureCode),
}

/// In `Effects.dirs`: any directory of the volume may have changed.
pub const EVERY_DIR: u64 = u64::MAX;

/// What one mutation changed, for the pushes to clients. A crash may lose it without harm: clients ask again on a new
/// stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    pub volume: u32,
    /// Inodes whose attributes changed.
    pub inos: Vec<u64>,
    /// Directories and link groups whose leases (rpc/clients/leases.rs) cover any of these changes, or EVERY_DIR.
    pub dirs: Vec<u64>,
    /// Names that changed.
    pub dentries: Vec<pb::DentryRef>,
    /// Inodes for the leader to reclaim: they lost their last name, or a truncation has left data to free.
    pub orphaned: Vec<u64>,
    /// Sessions that ended.
    pub ended: Vec<u64>,
    /// Locks that were granted after a wait: the session, and its number of the wait.
    pub granted: Vec<(u64, u64)>,
    /// Sessions that have the delegation of locks for which another one asks.
    pub recalled_locks: Vec<(u64, pb::RecallLocks)>,
    /// Why it was not done: sessions, each with a directory that it owns and must return first.
    pub owned: Vec<(u64, u64)>,
    /// The session has lapsed without having done the mutation: the value of `Failure.is_undone`.
    pub is_undone: bool,
    /// Some session owns less than before.
    pub returned: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    pub verdict: Verdict,
    pub effects: Effects,
}

/// Result of one log entry. The caller writes `batch` as one step and answers `outcomes` in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    pub batch: Batch,
    pub outcomes: Vec<Outcome>,
}
