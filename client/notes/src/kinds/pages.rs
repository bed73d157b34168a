//! Pure: the notes about the kernel's size and pages of an open file.

use super::Session;
use crate::log::Note;
use bytes::Bytes;
use prost::Message;

/// By inode and process: the agent has got a smaller size, and its stat(2) has not returned.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Lowering {
    #[prost(uint64, tag = 1)]
    pub size: u64,
}

/// The last append past the pages of an open file. The kernel may not have raised the size to its end yet.
/// It has the kind of `Session` and keys of its own.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct LastAppend {
    #[prost(uint64, tag = 27)]
    pub start: u64,
    #[prost(uint64, tag = 28)]
    pub end: u64,
}

impl LastAppend {
    pub fn key(ino: u64) -> (u64, u64) {
        (ino, 1)
    }
}

impl Note for LastAppend {
    const KIND: u8 = Session::KIND;
}

/// By inode and offset: what the kernel's pages of a mappable file got, from there up to `end`. Without a block and
/// without bytes, they got zeros.
#[derive(Clone, PartialEq, Message)]
pub struct PageBase {
    #[prost(uint64, tag = 1)]
    pub end: u64,
    /// The file had these bytes at this data version.
    #[prost(uint64, tag = 2)]
    pub version: u64,
    #[prost(message, optional, tag = 3)]
    pub block: Option<BaseBlock>,
    #[prost(bytes = "bytes", tag = 4)]
    pub bytes: Bytes,
    /// The bytes come from an uncommitted write(2) of this mount.
    #[prost(bool, tag = 5)]
    pub is_own: bool,
}

/// A place in a stored block.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct BaseBlock {
    #[prost(fixed64, tag = 1)]
    pub slice_id: u64,
    #[prost(uint32, tag = 2)]
    pub index: u32,
    #[prost(uint32, tag = 3)]
    pub len: u32,
    #[prost(fixed32, optional, tag = 4)]
    pub crc32c: Option<u32>,
    #[prost(uint32, tag = 5)]
    pub offset: u32,
}

/// By inode and offset: the base of uncommitted data that a mapping has written back.
#[derive(Clone, PartialEq, Message)]
pub struct WrittenBack {
    #[prost(message, required, tag = 1)]
    pub base: PageBase,
}
