//! Pure: every kind of note, with its key. The next release reads them: numbers of kinds and fields never change.

use crate::log::{Flaw, Note};
use bytes::Bytes;
use holdfast_proto::pb;
use prost::Message;
use std::collections::BTreeMap;

mod abandoned;
mod locks;
mod pages;
mod root;

pub use abandoned::{Abandoned, Closing, Late, Unlocking};
pub use locks::{HeldLocks, Holder, WideDelegation};
pub use pages::{BaseBlock, LastAppend, Lowering, PageBase, WrittenBack};
pub use root::Root;

macro_rules! kinds {
    ($($number:literal $kind:ident,)*) => {
        $(impl Note for $kind { const KIND: u8 = $number; })*

        /// A kind that this program does not know is a flaw: it may be the only record of somebody's data.
        pub(crate) fn check(kind: u8, value: &Bytes) -> Result<(), Flaw> {
            let decoded = match kind {
                $($number => $kind::decode(value.clone()).map(drop),)*
                _ => return Err(Flaw::Damaged(format!("kind {kind} is unknown, perhaps from a later release"))),
            };
            decoded.map_err(|error| Flaw::Damaged(error.to_string()))
        }
    };
}

kinds! {
    1 Connection, 2 Volume, 3 Session, 4 Slot, 5 Owner, 6 Step, 7 Losses, 8 Lost, 9 Unstored, 10 SliceIds, 11 File,
    12 Handle, 13 Dir, 14 Internal, 15 HeldLocks, 16 Delegation, 17 Orphan, 18 Permit, 19 Parcel,
    20 Unsynced, 30 KeptFile, 31 KeptBlock, 32 KeptUpload, 33 Inputs, 34 SharedMemory, 35 Lmdb, 36 Late,
    37 Abandoned, 38 Lowering, 39 Guest, 40 WideDelegation, 41 PageBase, 42 WrittenBack,
    64 Answer, 65 Appended, 66 Failed, 67 Tries,
    128 DirtyFile, 129 DirtySlice, 130 Block, 131 Request, 132 Payload,
}

/// Kinds whose key begins with the number of a request. They go when the request ends.
pub(crate) const OF_REQUESTS: std::ops::Range<u8> = 64..128;
/// The key of a kind that has one note.
pub const ONLY: (u64, u64) = (0, 0);
/// The key of the `Losses` of written data. `ONLY` has those of steps.
pub const OF_DATA: (u64, u64) = (1, 0);
/// In place of the number of a request: plus an inode, the commit of its data.
pub const COMMIT: u64 = 1 << 63;
/// In place of the number of a request: the batch of steps that is being sent.
pub const STEPS: u64 = COMMIT;

/// What the kernel and the first process have agreed on (FUSE_INIT).
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Connection {
    #[prost(uint32, tag = 1)]
    pub major: u32,
    #[prost(uint32, tag = 2)]
    pub minor: u32,
    #[prost(uint64, tag = 3)]
    pub offered: u64,
    #[prost(uint64, tag = 4)]
    pub agreed: u64,
    /// Of the mount's device.
    #[prost(uint32, tag = 5)]
    pub device_major: u32,
    #[prost(uint32, tag = 6)]
    pub device_minor: u32,
}

#[derive(Clone, PartialEq, Message)]
pub struct Volume {
    #[prost(bytes = "bytes", tag = 1)]
    pub uuid: Bytes,
    /// Of the first session.
    #[prost(message, required, tag = 2)]
    pub opened: pb::OpenSessionReply,
    /// Inode of the mounted directory.
    #[prost(uint64, tag = 3)]
    pub root: u64,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct Session {
    #[prost(uint64, tag = 1)]
    pub id: u64,
    #[prost(fixed64, tag = 2)]
    pub key: u64,
}

/// The cluster of the session. It has the kind of `Session` and a key of its own.
#[derive(Clone, PartialEq, Message)]
pub struct Cluster {
    /// Empty: no leader has answered yet.
    #[prost(string, tag = 25)]
    pub id: String,
    /// Addresses of the voters, as a leader has named them last.
    #[prost(string, repeated, tag = 26)]
    pub members: Vec<String>,
}

impl Cluster {
    pub const KEY: (u64, u64) = (1, 0);
}

impl Note for Cluster {
    const KIND: u8 = Session::KIND;
}

/// By slot: its last mutation.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Slot {
    #[prost(uint64, tag = 1)]
    pub seq: u64,
    /// Nobody knows yet whether the cluster has it.
    #[prost(bool, tag = 2)]
    pub is_open: bool,
    /// The key for its `Answer`. Request 0: none.
    #[prost(uint64, tag = 3)]
    pub request: u64,
    #[prost(fixed64, tag = 4)]
    pub tag: u64,
}

/// The id under which the session owns directories.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Owner {
    #[prost(uint64, tag = 1)]
    pub id: u64,
}

/// By its number: a step of `--writeback` that the cluster has not confirmed.
#[derive(Clone, PartialEq, Message)]
pub struct Step {
    #[prost(message, required, tag = 1)]
    pub step: pb::Step,
    /// Directories and files.
    #[prost(uint64, repeated, tag = 2)]
    pub changed: Vec<u64>,
}

/// How often steps or written data were lost.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Losses {
    #[prost(uint64, tag = 1)]
    pub count: u64,
}

/// By inode: its steps are lost, and its handles do not know yet.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Lost {}

/// By slice and index: a block that steps may name, and that is only in the memory of the process.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Unstored {}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct SliceIds {
    /// No slice has this counter, or a higher one.
    #[prost(uint64, tag = 1)]
    pub unused: u64,
}

/// By inode: an open file that has uncommitted data, or has lost some.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct File {
    #[prost(bool, tag = 1)]
    pub is_dirty: bool,
    /// One commit is under way, and has all of that data.
    #[prost(bool, tag = 2)]
    pub is_in_commit: bool,
    #[prost(uint64, tag = 3)]
    pub losses: u64,
    /// Of the last loss.
    #[prost(uint32, tag = 4)]
    pub errno: u32,
    /// No handle may go on.
    #[prost(bool, tag = 5)]
    pub is_untold: bool,
    // Tag 6 is retired.
}

/// By first inode and count of further ones, open or not: they have a loss that no fsync has reported.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Unsynced {}

/// By inode: a file whose uncommitted data is in `KeptBlock`s. Its `in_commit` has only the last slice.
#[derive(Clone, PartialEq, Message)]
pub struct KeptFile {
    #[prost(message, required, tag = 1)]
    pub file: DirtyFile,
}

/// By inode, and by the order of its slices << 16 | index: a block of uncommitted data.
#[derive(Clone, PartialEq, Message)]
pub struct KeptBlock {
    /// Without blocks, as it was when this block changed.
    #[prost(message, required, tag = 1)]
    pub slice: DirtySlice,
    /// Only its length, and its checksum if it is stored.
    #[prost(message, required, tag = 2)]
    pub block: DirtyBlock,
    #[prost(bool, tag = 3)]
    pub is_stored: bool,
    /// Its bytes in the arena. None, unless it is stored: there was no room for them.
    #[prost(uint64, optional, tag = 4)]
    pub at: Option<u64>,
}

/// By slice and index: the bytes of an `Unstored` block in the arena.
#[derive(Clone, PartialEq, Message)]
pub struct KeptUpload {
    #[prost(uint64, tag = 1)]
    pub at: u64,
    #[prost(uint32, tag = 2)]
    pub len: u32,
    /// Its checksums.
    #[prost(bytes = "bytes", tag = 3)]
    pub tail: Bytes,
}

/// By inode: its name says that processes share memory through it.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct SharedMemory {}

/// By inode and part: what the guard for LMDB knows of a file. `client/vfs/src/mappings/table.rs` has the parts.
#[derive(Clone, PartialEq, Message)]
pub struct Lmdb {
    #[prost(uint64, tag = 1)]
    pub ino: u64,
    #[prost(bytes = "bytes", tag = 2)]
    pub bytes: Bytes,
}

/// What a server has found at its start. It is in notes of its own, which can be read while that server runs.
#[derive(Clone, PartialEq, Message)]
pub struct Inputs {
    /// Keys and certificates, by path.
    #[prost(btree_map = "string, string", tag = 1)]
    pub files: BTreeMap<String, String>,
    #[prost(message, optional, tag = 2)]
    pub settings: Option<pb::VolumeSettings>,
    /// The value of `--cache-dir`, without wildcards.
    #[prost(bytes = "vec", tag = 3)]
    pub cache_dirs: Vec<u8>,
    /// Paths of its logs.
    #[prost(string, repeated, tag = 4)]
    pub logs: Vec<String>,
    /// The encoded name of the past state that it serves. Empty: the volume is live.
    #[prost(bytes = "vec", tag = 5)]
    pub past: Vec<u8>,
}

/// By handle: an open file.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Handle {
    #[prost(uint64, tag = 1)]
    pub ino: u64,
    #[prost(uint32, tag = 2)]
    pub uid: u32,
    #[prost(uint32, tag = 3)]
    pub gid: u32,
    #[prost(bool, tag = 4)]
    pub writes: bool,
    #[prost(bool, tag = 5)]
    pub appends: bool,
    #[prost(bool, tag = 6)]
    pub bypasses_pages: bool,
    // Tags 7, 8 and 10 are retired.
    #[prost(uint64, tag = 9)]
    pub attached_session: u64,
    #[prost(uint64, tag = 11)]
    pub parent: u64,
    #[prost(bool, tag = 12)]
    pub syncs: bool,
    /// Version 0.9 does not note it. Its writers that bypass the pages do not read.
    #[prost(bool, tag = 13)]
    pub reads: bool,
}

/// By handle: an open directory. The kernel keeps the position.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Dir {
    #[prost(uint64, tag = 1)]
    pub ino: u64,
    #[prost(bool, tag = 2)]
    pub keeps_atime: bool,
    #[prost(uint64, tag = 3)]
    pub losses: u64,
}

/// By handle: an open internal file.
#[derive(Clone, PartialEq, Message)]
pub struct Internal {
    /// None: the access log.
    #[prost(bytes = "bytes", optional, tag = 1)]
    pub text: Option<Bytes>,
    /// The access log of this user, whatever `text` is.
    #[prost(uint32, optional, tag = 100)]
    pub own_uid: Option<u32>,
}

/// By inode: locks that the mount has granted by itself.
#[derive(Clone, PartialEq, Message)]
pub struct Delegation {
    #[prost(message, required, tag = 1)]
    pub delegation: pb::Delegation,
}

/// By inode: an orphan that the session may hold.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Orphan {
    /// It is held for a limited time, unless it is open.
    #[prost(bool, tag = 1)]
    pub is_limited: bool,
}

/// By inode: the owner and group that the mount of a token shows.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Guest {
    #[prost(uint32, tag = 1)]
    pub uid: u32,
    #[prost(uint32, tag = 2)]
    pub gid: u32,
}

/// By inode and random number: the permit for one ioctl.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Permit {
    /// It proves that the source of a clone is open.
    #[prost(bool, tag = 1)]
    pub is_source: bool,
    /// The request that has used it. 0: none.
    #[prost(uint64, tag = 2)]
    pub used_by: u64,
}

/// The process has stopped, and has left what was only in its memory: a log of the kinds from 128 on.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Parcel {
    #[prost(uint64, tag = 1)]
    pub len: u64,
    /// From the end of the logs.
    #[prost(uint64, tag = 2)]
    pub offset: u64,
}

/// By request and a hash of the operation: a mutation that has taken effect.
#[derive(Clone, PartialEq, Message)]
pub struct Answer {
    /// None: nobody can tell whether it has.
    #[prost(bytes = "bytes", optional, tag = 1)]
    pub reply: Option<Bytes>,
}

/// By request: the bytes of a write with O_APPEND that the file has got.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Appended {
    #[prost(uint64, tag = 1)]
    pub len: u64,
}

/// By request: an fsync that has taken the error of its handle.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Failed {
    #[prost(uint32, tag = 1)]
    pub errno: u32,
}

/// By request: one that was sent again.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Tries {
    /// Processes that have died without answering it.
    #[prost(uint32, tag = 1)]
    pub deaths: u32,
    /// A thread works on it.
    #[prost(bool, tag = 2)]
    pub is_running: bool,
}

/// In a parcel, by inode: a file with uncommitted data.
#[derive(Clone, PartialEq, Message)]
pub struct DirtyFile {
    /// What is committed.
    #[prost(uint64, tag = 1)]
    pub size: u64,
    #[prost(uint64, tag = 2)]
    pub version: u64,
    #[prost(uint64, tag = 3)]
    pub quota: u64,
    #[prost(bool, tag = 4)]
    pub kill_priv: bool,
    #[prost(bool, tag = 5)]
    pub has_staged: bool,
    /// The mtime that programs have seen.
    #[prost(message, optional, tag = 6)]
    pub shown: Option<pb::TimeSpec>,
    /// Who has set the next two. They wait for the data.
    #[prost(message, optional, tag = 7)]
    pub creds: Option<pb::Creds>,
    #[prost(message, optional, tag = 8)]
    pub atime: Option<pb::TimeSpec>,
    #[prost(message, optional, tag = 9)]
    pub mtime: Option<pb::TimeSpec>,
    /// The slices of the commit that is under way.
    #[prost(uint64, repeated, tag = 10)]
    pub in_commit: Vec<u64>,
    /// The living processes that have written the data. 0: an unknown one.
    #[prost(uint32, repeated, tag = 11)]
    pub writers: Vec<u32>,
    /// The file has no name, and no other client can read it.
    #[prost(bool, tag = 12)]
    pub is_unshared: bool,
    /// Where the data is ordered if its session is lost.
    #[prost(message, optional, tag = 13)]
    pub order: Option<pb::OrderPoint>,
}

/// In a parcel, by inode and the order of its slices.
#[derive(Clone, PartialEq, Message)]
pub struct DirtySlice {
    #[prost(uint64, tag = 1)]
    pub slice_id: u64,
    #[prost(uint32, tag = 2)]
    pub chunk: u32,
    #[prost(uint32, tag = 3)]
    pub chunk_offset: u32,
    #[prost(uint32, tag = 4)]
    pub len: u32,
    #[prost(bool, tag = 5)]
    pub appended: bool,
    #[prost(bool, tag = 6)]
    pub sealed: bool,
    /// Only version 0.8 sets it: the slice may be committed already.
    #[prost(uint64, optional, tag = 7)]
    pub doubt: Option<u64>,
    /// Its place in an object that it shares.
    #[prost(message, optional, tag = 8)]
    pub shared: Option<pb::Piece>,
    #[prost(message, repeated, tag = 9)]
    pub blocks: Vec<DirtyBlock>,
    /// Nobody waits for the slice, so it gives way to the changes after this point.
    #[prost(message, optional, tag = 10)]
    pub late: Option<pb::OrderPoint>,
}

#[derive(Clone, PartialEq, Message)]
pub struct DirtyBlock {
    /// Empty, and no payload: the block is stored.
    #[prost(bytes = "bytes", tag = 1)]
    pub bytes: Bytes,
    /// Of a stored block.
    #[prost(uint32, tag = 2)]
    pub len: u32,
    #[prost(fixed32, tag = 3)]
    pub crc32c: u32,
    /// It takes further writes.
    #[prost(bool, tag = 4)]
    pub is_open: bool,
    #[prost(bool, tag = 5)]
    pub is_inline: bool,
    /// The number of the `Payload` that has the bytes. 0: they are here.
    #[prost(uint64, tag = 6)]
    pub payload: u64,
}

/// In a parcel, by slice and index: the bytes of an `Unstored` block.
#[derive(Clone, PartialEq, Message)]
pub struct Block {
    #[prost(uint32, tag = 1)]
    pub len: u32,
    #[prost(bytes = "bytes", tag = 2)]
    pub bytes: Bytes,
    /// Its checksums.
    #[prost(bytes = "bytes", tag = 3)]
    pub tail: Bytes,
    /// As in `DirtyBlock`.
    #[prost(uint64, tag = 4)]
    pub payload: u64,
}

/// In a parcel, by a number from 1: the bytes of a block, which were copied before the process stopped.
#[derive(Clone, PartialEq, Message)]
pub struct Payload {
    #[prost(bytes = "bytes", tag = 1)]
    pub bytes: Bytes,
}

/// In a parcel, by its number: a request without a reply, if the kernel cannot send it again.
#[derive(Clone, PartialEq, Message)]
pub struct Request {
    #[prost(bytes = "bytes", tag = 1)]
    pub bytes: Bytes,
}
