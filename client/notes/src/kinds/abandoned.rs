//! The notes of work that goes on without the process that has asked for it.

use bytes::Bytes;
use holdfast_proto::pb;
use prost::Message;

/// By inode: its uncommitted data must not replace what others write after this data version.
#[doc(hidden)]
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Late {
    #[prost(uint64, tag = 1)]
    pub version: u64,
    /// When its writer has gone, by the cluster's clock.
    #[prost(message, optional, tag = 2)]
    pub since: Option<pb::TimeSpec>,
}

/// By request: it has had its reply, so the kernel will not send it again, but its work has not ended.
#[doc(hidden)]
#[derive(Clone, PartialEq, Message)]
pub struct Abandoned {
    #[prost(uint64, tag = 1)]
    pub ino: u64,
    #[prost(bool, tag = 2)]
    pub changes_inode: bool,
    #[prost(message, repeated, tag = 3)]
    pub names: Vec<ChangedName>,
    #[prost(message, optional, tag = 4)]
    pub closing: Option<Closing>,
    #[prost(message, optional, tag = 5)]
    pub unlocking: Option<Unlocking>,
}

#[doc(hidden)]
#[derive(Clone, PartialEq, Message)]
pub struct ChangedName {
    #[prost(uint64, tag = 1)]
    pub parent: u64,
    #[prost(bytes = "bytes", tag = 2)]
    pub name: Bytes,
}

/// The close of a descriptor.
#[doc(hidden)]
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Closing {
    #[prost(uint64, tag = 1)]
    pub fh: u64,
    /// The process, as an owner of locks.
    #[prost(uint64, tag = 2)]
    pub owner: u64,
    /// The close ends a write lock of an exiting process, whose other files may still be open.
    #[prost(bool, tag = 3)]
    pub saves_all: bool,
}

#[doc(hidden)]
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Unlocking {
    #[prost(uint64, tag = 1)]
    pub fh: u64,
    #[prost(message, required, tag = 2)]
    pub op: pb::SetLockOp,
}
