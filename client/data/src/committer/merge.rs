//! Merger: keeps the commit of a mapping from undoing what other clients have committed to other bytes of its pages.
//!
//! Invariant: such a commit is conditional on the data version. It carries *patches*, slices that lie over its pages
//! and have the other clients' bytes wherever no program has changed the page (`page_bases.rs`).
//!
//! 1. While a file is open for reading and writing, the mount keeps the list of slices of all its pages. When another
//!    client commits, that list becomes the *base* of the pages, until they are filled again.
//! 2. The commit of a write-back is conditional on the data version, because the mount may not know of a commit yet.
//! 3. Where the base and the newest slices differ, the commit gets a further slice. It has the other client's value for
//!    each byte that equals the base.
//!
//! A file that nobody else changes needs no read and no further request.
//!
//! **The objects of a base are not deleted.** A mount tells the leader while it has such a file open. Before the leader
//! hands deleted slices to any client, it asks those mounts which of them they do not need
//! (`metad/src/rpc/clients/page_bases.rs`). A mount whose list still shows one, as after a compaction, fetches the list
//! again. If one does not answer, only slices from log entries with nothing but removals go on. The others wait until
//! its session ends. The holder of a token must not cause such a wait, so it is not asked, and relies on its cache and
//! on the volume's backups. If the base is gone or its list is missing, the data is lost with EIO.
//!
//! Three cases write the page as it is:
//!
//! - Commits of other pages have overtaken the commit 16 times in a row. It then goes without its condition.
//! - The mount first learns of the other commit from the answer to its own truncation, fallocate or copy.
//! - The page was changed before a hand-over, and the other commit comes before the page's.

use crate::chunk_writer::Batch;
use crate::fetcher::{Fetcher, View};
use crate::inode::Inode;
use crate::layout::{chunk_of, overlap, range_of};
use crate::page_bases::{self, Base};
use crate::read_plan::{Source, Span, overlay};
use crate::session_id::SessionId;
use crate::slice_ids::SliceIds;
use crate::uploader::Uploader;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::keys::BlockName;
use holdfast_blocks::read::Manner;
use holdfast_common::error::ClientError;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::limits::{CHUNK_BYTES, COMMIT_SLICES_MAX};
use holdfast_proto::{FsErrno, pb};
use std::ops::Range;
use std::sync::Arc;

/// A commit that was overtaken so often, by changes of other pages only, goes without its condition. Otherwise a client
/// that commits all the time would starve it.
const QUIET_ATTEMPTS_MAX: u32 = 16;
/// After so many attempts, the data waits for the next flush.
const ATTEMPTS_MAX: u32 = 200;
/// Patches that are made at the same time. Each needs the memory of three blocks.
const PATCHES_AT_ONCE: usize = 4;

/// A part of a page that another client has changed since the page was filled.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Conflict {
    range: Range<u64>,
    base: Source,
    theirs: Source,
}

/// The attempts to commit one batch.
#[derive(Debug, Default)]
pub(super) struct Merge {
    /// The data version that the commit must find. None: any.
    pub version: Option<u64>,
    pub patches: Vec<pb::Piece>,
    /// Those of each slice that has a patch.
    conflicts: Vec<Vec<Conflict>>,
    attempts: u32,
    quiet_attempts: u32,
}

/// Whether both have the same bytes for sure.
fn is_same(range: &Range<u64>, one: &Source, other: &Source) -> bool {
    let block_of = |source: &Source| {
        let span = Span { range: range.clone(), source: source.clone() };
        span.in_block(Manner::Whole).map(|(block, part, _)| (block.id, part))
    };
    one == other || block_of(one).is_some_and(|block| Some(block) == block_of(other))
}

pub(super) struct Merger<M> {
    meta: Arc<M>,
    block_bytes: u32,
    slice_ids: Arc<SliceIds>,
    uploader: Arc<Uploader>,
    fetcher: Arc<Fetcher<M>>,
}

impl<M: MetaApi> Merger<M> {
    pub fn new(
        meta: Arc<M>,
        block_bytes: u32,
        slice_ids: Arc<SliceIds>,
        uploader: Arc<Uploader>,
        fetcher: Arc<Fetcher<M>>,
    ) -> Self {
        Merger { meta, block_bytes, slice_ids, uploader, fetcher }
    }

    /// Brings `merge` up to date for the next attempt to commit a batch.
    ///
    /// # Errors
    /// The store or the cluster failed, and the data stays. EIO: the old bytes of a page are gone, so the data is lost.
    pub async fn prepare(&self, inode: &Inode, batch: &Batch, merge: &mut Merge) -> Result<(), ClientError> {
        // A batch without room for patches was formed before the first write-back.
        let has_room = batch.slices.len() <= COMMIT_SLICES_MAX / 2;
        let is_written_back = |slice| inode.state.lock().bases.is_written_back(range_of(slice));
        if !has_room || !batch.slices.iter().any(is_written_back) {
            *merge = Merge::default();
            return Ok(());
        }
        loop {
            merge.attempts += 1;
            if merge.attempts > ATTEMPTS_MAX {
                self.delete_patches(merge).await;
                return Err(ClientError::Unavailable("other clients keep changing the pages of a mapping".into()));
            }
            let version = inode.state.lock().version;
            let patched = Box::pin(self.update_patches(inode, batch, merge)).await;
            // A block may be missing because a newer commit has hidden it.
            if matches!(patched, Err(ClientError::Damaged(_))) && self.is_overtaken(inode, version).await? {
                continue;
            }
            if let Err(ClientError::Damaged(reason)) = patched {
                tracing::error!(
                    ino = inode.ino.get(),
                    reason,
                    "cannot merge a mapped page with another client's changes"
                );
                let error = FsErrno::Io.into();
                inode.give_up(&error, |state| state.is_dirty());
                return Err(error);
            }
            merge.version = (merge.quiet_attempts < QUIET_ATTEMPTS_MAX).then_some(version);
            return patched;
        }
    }

    /// Asks the cluster whether the file has a newer data version than this one.
    pub async fn is_overtaken(&self, inode: &Inode, version: u64) -> Result<bool, ClientError> {
        let answer = self.meta.query(&own_creds(), pb::GetattrQuery { ino: inode.ino.get() }).await?;
        let mut state = inode.state.lock();
        answer.reply.attr.iter().for_each(|attr| state.observe(attr));
        Ok(state.version > version)
    }

    async fn update_patches(&self, inode: &Inode, batch: &Batch, merge: &mut Merge) -> Result<(), ClientError> {
        let mut conflicts = Vec::new();
        for slice in &batch.slices {
            let bases = inode.state.lock().bases.conflicts(range_of(slice));
            let mut of_slice = Vec::new();
            for base in bases {
                self.find_conflicts(inode, base, &mut of_slice).await?;
            }
            conflicts.extend((!of_slice.is_empty()).then_some(of_slice));
        }
        if conflicts == merge.conflicts {
            merge.quiet_attempts += 1;
            return Ok(());
        }
        self.delete_patches(merge).await;
        let patches: Vec<_> = conflicts.iter().map(|conflicts| self.store_patch(batch, conflicts)).collect();
        merge.patches = futures::stream::iter(patches).buffered(PATCHES_AT_ONCE).try_collect().await?;
        merge.conflicts = conflicts;
        merge.quiet_attempts = 0;
        Ok(())
    }

    /// Compares a base with the committed slices of its range.
    async fn find_conflicts(&self, inode: &Inode, base: Base, out: &mut Vec<Conflict>) -> Result<(), ClientError> {
        let unknown = || ClientError::Damaged("the mount does not know what the page had when it was read".into());
        let source = base.source.ok_or_else(unknown)?;
        let mut start = base.range.start;
        while start < base.range.end {
            let (mut plan, _) = self.fetcher.plan_in_place(inode, start..base.range.end, View::Committed).await?;
            if plan.is_empty() {
                plan.push(Span { range: start..base.range.end, source: Source::Hole });
            }
            for Span { range, source: theirs } in plan {
                let old = source.part(range.start - base.range.start, range.end - range.start);
                start = range.end;
                if !is_same(&range, &old, &theirs) {
                    out.push(Conflict { range, base: old, theirs });
                }
            }
        }
        Ok(())
    }

    /// Uploads one slice that covers these conflicts, which are in order and within one chunk.
    async fn store_patch(&self, batch: &Batch, conflicts: &[Conflict]) -> Result<pb::Piece, ClientError> {
        let start = conflicts.first().map_or(0, |first| first.range.start);
        let end = conflicts.last().map_or(0, |last| last.range.end);
        let slice_id = self.slice_ids.next(SessionId::of(&*self.meta));
        let block_bytes = self.block_bytes;
        let mut block_crc32c = Vec::new();
        for (index, from) in (0..).zip((start..end).step_by(block_bytes as usize)) {
            let block = self.merged_bytes(batch, conflicts, from..end.min(from + u64::from(block_bytes))).await?;
            block_crc32c.push(self.uploader.put_packed(slice_id, index, block).await?);
        }
        let chunk = chunk_of(start);
        let chunk_offset = (start % u64::from(CHUNK_BYTES)) as u32;
        let len = (end - start) as u32;
        Ok(pb::Piece { chunk, chunk_offset, len, slice_id, slice_len: len, block_crc32c, ..Default::default() })
    }

    async fn merged_bytes(
        &self,
        batch: &Batch,
        conflicts: &[Conflict],
        range: Range<u64>,
    ) -> Result<Bytes, ClientError> {
        let ours = self.fetcher.plan_of(range.clone(), batch.slices.clone())?;
        // Outside of the conflicts, all three are the same.
        let side = |source_of: fn(&Conflict) -> &Source| {
            let inside = conflicts.iter().filter(|conflict| overlap(&conflict.range, &range).is_some());
            let spans =
                inside.map(|conflict| Span { range: conflict.range.clone(), source: source_of(conflict).clone() });
            overlay(&range, ours.clone(), spans.collect())
        };
        let base = side(|conflict| &conflict.base);
        let theirs = side(|conflict| &conflict.theirs);
        let base = self.fetcher.gather(base, Manner::Sparing).await?.concat();
        let theirs = self.fetcher.gather(theirs, Manner::Sparing).await?.concat();
        let mut merged = self.fetcher.gather(ours, Manner::Sparing).await?.concat();
        page_bases::merge(&mut merged, &base, &theirs);
        Ok(merged.into())
    }

    /// Only for patches that no commit has taken.
    async fn delete_patches(&self, merge: &mut Merge) {
        let block_bytes = self.block_bytes;
        merge.conflicts.clear();
        for pb::Piece { slice_id, slice_len, .. } in std::mem::take(&mut merge.patches) {
            let name = |index| BlockName { slice_id, index, len: block_bytes.min(slice_len - index * block_bytes) };
            let names: Vec<_> = (0..slice_len.div_ceil(block_bytes)).map(name).collect();
            self.uploader.delete_unnamed(&names).await;
        }
    }
}
