//! Pure: the notes about the kernel's size of an open file.

use super::Session;
use crate::log::Note;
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
