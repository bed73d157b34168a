//! The notes of a lock's owner, and of a delegation with many locks.

use holdfast_proto::pb;
use prost::Message;

/// By inode and owner: somebody who may hold locks, or wait for some.
#[derive(Clone, PartialEq, Message)]
pub struct HeldLocks {
    #[prost(uint64, repeated, tag = 1)]
    pub handles: Vec<u64>,
    /// What may stand in the cluster's queue.
    #[prost(uint64, repeated, tag = 2)]
    pub waits: Vec<u64>,
    /// The `pb::LockMode` of its flock(2) lock, where that is certain.
    #[prost(int32, optional, tag = 3)]
    pub flock: Option<i32>,
    /// A close has returned, and could not release the locks yet.
    #[prost(bool, tag = 4)]
    pub is_closed: bool,
    #[prost(message, optional, tag = 5)]
    pub holder: Option<Holder>,
    /// What it holds, if `has_ranges`. Their owners are the handles.
    #[prost(message, repeated, tag = 6)]
    pub ranges: Vec<pb::DelegatedLock>,
    #[prost(bool, tag = 7)]
    pub has_ranges: bool,
    /// The cluster may have locks of this owner beyond `ranges`.
    #[prost(bool, tag = 8)]
    pub has_leftovers: bool,
    /// The `waits` whose requests have had their replies.
    #[prost(uint64, repeated, tag = 9)]
    pub abandoned: Vec<u64>,
}

/// The program behind an owner. 0 stands for a process that the mount cannot see.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Holder {
    #[prost(uint64, tag = 1)]
    pub session: u64,
    #[prost(uint32, tag = 2)]
    pub opener: u32,
    #[prost(uint32, tag = 3)]
    pub locker: u32,
    /// Since the boot. A process that has started later only has the same number.
    #[prost(uint64, tag = 4)]
    pub since_ms: u64,
    /// The session has ended, and the locks were not taken again.
    #[prost(bool, tag = 5)]
    pub has_lost: bool,
}

/// In place of a `Delegation` with more locks than version 0.8 reads. By inode and 0: all locks at some moment. By
/// inode and 1, 2, ...: the locks and unlocks since then, one in each note.
#[derive(Clone, PartialEq, Message)]
pub struct WideDelegation {
    #[prost(message, required, tag = 1)]
    pub delegation: pb::Delegation,
}
