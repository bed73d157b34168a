//! What earlier versions offered and the client no longer uses.

use super::{Data, OpenFile, Unsaved};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;
use std::ops::RangeInclusive;

/// What ends with `Data::last_flush`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// One descriptor.
    Descriptor,
    Lock,
    /// The last descriptor and the last mapping.
    File,
}

impl<M: MetaApi> Data<M> {
    /// Uncommitted growth of the open files that count in a quota, bytes. 0: of all.
    pub fn uncommitted_growth(&self, quota: u64) -> u64 {
        self.growth_under(crate::Limit::Quota(quota))
    }

    /// Commits that growth, as far as possible.
    pub async fn commit_growth(&self, quota: u64) {
        self.commit_under(crate::Limit::Quota(quota)).await;
    }

    /// The flush at an end. Others may write afterwards, so data that it cannot save is dropped: it must not arrive
    /// later. If this handle wrote nothing and `has_lock` is not set, failed data stays for its writers.
    pub async fn last_flush(&self, file: &OpenFile, end: End, has_lock: bool) -> Result<Option<pb::Attr>, ClientError> {
        let flushed = self.save(file, if has_lock { Unsaved::Goes } else { Unsaved::GoesIfOwn }).await;
        if end == End::Descriptor { file.check_times().and(flushed) } else { flushed }
    }

    /// `last_flush` by inode, for a caller with a lock.
    pub async fn last_flush_ino(&self, ino: u64) -> Result<(), ClientError> {
        let Some(inode) = self.inode(ino) else { return Ok(()) };
        let file =
            OpenFile { lone_pages_count: 0.into(), ino, inode, dir: 0, read_bytes: 0.into(), wrote: false.into() };
        self.save(&file, Unsaved::Goes).await.map(drop)
    }

    /// Data versions of an open inode, of which the newest is known. Between them, nobody but this mount has changed
    /// the data.
    pub fn own_versions(&self, ino: u64) -> Option<RangeInclusive<u64>> {
        self.known(ino).map(|(own, _)| own)
    }

    /// Waits for the answer to a commit that newer attributes have overtaken.
    #[doc(hidden)]
    pub async fn settle(&self, ino: u64) {
        self.settled_versions(ino).await;
    }
}
