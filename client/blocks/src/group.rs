//! What blocks need of a cache group: other machines that keep blocks, and fetch each one once for all. A group only
//! saves time. Whatever it does not give is read from the store, and what it gives is verified like any read.

use crate::keys::BlockName;
use crate::object::Body;
use async_trait::async_trait;
use bytes::Bytes;
use std::fmt::Debug;
use std::ops::Range;
use std::time::Duration;

/// What a member is asked to do with a block. Bytes travel as the cache on disk has them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verb {
    Get,
    /// As `BlockStore::get_range`.
    GetRange(Range<u64>),
    /// Whether its disk has this range.
    Has(Range<u64>),
    /// Fetch it to the disk.
    Warm,
    Forget,
    /// Keep this new block.
    Put(Body),
}

/// Where a file shows an imported block. A member asks the cluster what is there, and believes no reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shown {
    pub ino: u64,
    pub chunk: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub verb: Verb,
    pub name: BlockName,
    pub shown: Option<Shown>,
}

/// How a client uses its group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupConfig {
    pub name: String,
    /// What the group gives is also kept in this client's cache on disk.
    pub keeps_copies: bool,
    /// The group gets the blocks that this client writes.
    pub fills: bool,
}

#[async_trait]
pub trait Group: Debug + Send + Sync {
    fn config(&self) -> &GroupConfig;
    /// The bytes, or no bytes for a yes. None: no, or no member has answered in time.
    async fn ask(&self, request: Request) -> Option<Bytes>;
    /// How long a large block takes, as far as that was measured.
    fn read_time(&self) -> Option<Duration>;
}
