//! The notes of work that goes on without the process that has asked for it.

use holdfast_proto::pb;
use prost::Message;

/// By inode: its uncommitted data must not replace what others write after this data version. Only version 0.9 writes
/// it. Later ones use `DirtySlice::late`.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Late {
    #[prost(uint64, tag = 1)]
    pub version: u64,
    /// Changes before this time of the cluster's clock do not count.
    #[prost(message, optional, tag = 2)]
    pub since: Option<pb::TimeSpec>,
}

/// By request: it has had its reply, so the kernel will not send it again, but its work has not ended.
#[derive(Clone, PartialEq, Message)]
pub struct Abandoned {
    #[prost(uint64, tag = 1)]
    pub ino: u64,
    #[prost(bool, tag = 2)]
    pub changes_inode: bool,
    // Tag 3 is retired.
    #[prost(message, optional, tag = 4)]
    pub closing: Option<Closing>,
    #[prost(message, optional, tag = 5)]
    pub unlocking: Option<Unlocking>,
}

/// The close of a descriptor.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Closing {
    #[prost(uint64, tag = 1)]
    pub fh: u64,
    /// The process, as an owner of locks.
    #[prost(uint64, tag = 2)]
    pub owner: u64,
    // Tag 3 is retired.
    /// The process, if the close ends a write lock at its exit. Its other files may still be open.
    #[prost(uint32, optional, tag = 4)]
    pub exiting: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct Unlocking {
    #[prost(uint64, tag = 1)]
    pub fh: u64,
    #[prost(message, required, tag = 2)]
    pub op: pb::SetLockOp,
}
