//! Merger: keeps the commit of a mapping from undoing what other clients have committed to other bytes of its pages.
//!
//! Invariant: a byte that no program has changed keeps the value that the file has at the commit.
//!
//! 1. Each page has a *base*: what it had when the kernel got it (`page_bases.rs`).
//! 2. The commit of a write-back fails if another client has changed its ranges since the version that the mount knows.
//! 3. Where the base and the newest slices differ, the mount compares the page with its base. The commit *spares* the
//!    runs of unchanged bytes, and then needs no condition there. So no other writer can starve it.
//! 4. If the runs are too many, the commit gets *patches* instead: slices that lie over its pages, and have the other
//!    client's value for each unchanged byte.
//!
//! A file that nobody else changes needs no read and no further request.
//!
//! **The objects of a base are not deleted.** A mount tells the leader while it has such a file open. Before the leader
//! hands deleted slices to any client, it asks those mounts which of them they do not need
//! (`metad/src/rpc/clients/page_bases.rs`). Pages whose bases show one, as after a compaction, get new bases, or are
//! dropped. If a mount does not answer, only slices from log entries with nothing but removals go on. The others wait
//! until its session ends. The holder of a token must not cause such a wait, so it is not asked, and relies on its
//! cache and on the volume's backups.

use crate::chunk_writer::Batch;
use crate::fetcher::{Fetcher, View};
use crate::file_state::{Condition, Discard};
use crate::inode::Inode;
use crate::layout::{chunk_of, hull, overlap, range_of};
use crate::page_bases::{Base, keeps_theirs};
use crate::ranges::Ranges;
use crate::read_plan::{Source, Span, overlay};
use crate::session_id::SessionId;
use crate::slice_ids::SliceIds;
use crate::uploader::Uploader;
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::keys::BlockName;
use holdfast_blocks::read::Manner;
use holdfast_common::error::ClientError;
use holdfast_meta::{Meta, own_creds};
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::limits::{CHUNK_BYTES, COMMIT_SLICES_MAX};
use holdfast_proto::pb;
use std::ops::Range;
use std::sync::Arc;

/// From this attempt on, all pages are compared with their bases, because others keep changing further ones.
const CONTENDED_FROM_ATTEMPT: u32 = 3;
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
    condition: Condition,
    /// Those of each slice that has a patch.
    patched: Vec<Vec<Conflict>>,
    attempts: u32,
}

impl Merge {
    pub fn condition(&self) -> &Condition {
        &self.condition
    }
}

/// The write-backs of a batch, at one moment.
struct WriteBacks<'a> {
    batch: &'a Batch,
    /// For each slice.
    bases: Vec<Vec<Base>>,
    /// Bases from before this data version may be stale.
    own_since: u64,
    is_late: bool,
    /// The cluster can spare ranges.
    may_spare: bool,
}

/// The bytes of a range, as the commit, the base and the file have them.
struct Sides {
    ours: Vec<u8>,
    base: Vec<u8>,
    theirs: Vec<u8>,
}

/// Whether both have the same bytes for sure.
fn is_same(range: &Range<u64>, one: &Source, other: &Source) -> bool {
    let block_of = |source: &Source| {
        let span = Span { range: range.clone(), source: source.clone() };
        span.in_block(Manner::Whole).map(|(block, part, _)| (block.id, part))
    };
    one == other || block_of(one).is_some_and(|block| Some(block) == block_of(other))
}

/// The ranges in which a change by others must refuse the commit. `compared` ranges need no such guard. If they are too
/// many for a commit, each slice gets one range around its own.
fn guarded(write_backs: &WriteBacks<'_>, compared: &Ranges) -> Vec<Range<u64>> {
    let parts = |bases: &[Base]| bases.iter().flat_map(|base| compared.gaps(base.range.clone())).collect::<Vec<_>>();
    let all: Ranges = write_backs.bases.iter().flat_map(|bases| parts(bases)).collect();
    if all.count() <= COMMIT_SLICES_MAX {
        return all.within(0..u64::MAX).collect();
    }
    let around = |bases: &Vec<Base>| parts(bases).into_iter().reduce(|all, part| hull(&all, &part));
    write_backs.bases.iter().filter_map(around).collect()
}

pub(super) struct Merger {
    meta: Meta,
    block_bytes: u32,
    slice_ids: Arc<SliceIds>,
    uploader: Arc<Uploader>,
    fetcher: Arc<Fetcher>,
}

impl Merger {
    pub fn new(
        meta: Meta,
        block_bytes: u32,
        slice_ids: Arc<SliceIds>,
        uploader: Arc<Uploader>,
        fetcher: Arc<Fetcher>,
    ) -> Self {
        Merger { meta, block_bytes, slice_ids, uploader, fetcher }
    }

    /// Brings `merge` up to date for the next attempt to commit a batch.
    ///
    /// # Errors
    /// The store or the cluster failed, and the data stays. EIO: the old bytes of a page are gone, so the data is lost.
    pub async fn prepare(
        &self,
        inode: &Inode,
        batch: &Batch,
        session: SessionId,
        merge: &mut Merge,
    ) -> Result<(), ClientError> {
        let level = self.meta.level();
        let mut missing = None;
        loop {
            let (found, write_backs) = {
                let state = inode.state.lock();
                let write_backs = WriteBacks {
                    batch,
                    bases: batch.slices.iter().map(|slice| state.write_back_bases(range_of(slice))).collect(),
                    own_since: *state.own_versions().start(),
                    is_late: state.dirty().late_of(batch).is_some(),
                    may_spare: state.has_history(batch, level),
                };
                (state.found(), write_backs)
            };
            // The bases at the place of appended data are those of later write-backs.
            let has_pages = batch.appended_at.is_none() && write_backs.bases.iter().any(|bases| !bases.is_empty());
            if !has_pages || planted(Bug::UnmergedPage) {
                *merge = Merge::default();
                return Ok(());
            }
            merge.attempts += 1;
            if merge.attempts > ATTEMPTS_MAX {
                self.delete_patches(merge).await;
                return Err(ClientError::Unavailable("other clients keep changing the pages of a mapping".into()));
            }
            merge.condition.found = Some(found);
            let merged = Box::pin(self.merge(inode, &write_backs, session, merge)).await;
            let Err(ClientError::Damaged(reason)) = merged else { return merged };
            // A block may be missing because a newer commit or a compaction has replaced it.
            let is_overtaken = self.is_overtaken(inode, found.version).await?;
            if !is_overtaken && missing.replace(reason.clone()).as_ref() == Some(&reason) {
                let ino = inode.ino.get();
                tracing::error!(ino, reason, "cannot merge a mapped page with another client's changes");
                inode.discard(&Discard::BaseDeleted);
                return Err(Discard::BaseDeleted.error());
            }
            self.fetcher.forget_slices(inode.ino);
        }
    }

    /// Asks the cluster whether the file has a newer data version than this one.
    async fn is_overtaken(&self, inode: &Inode, version: u64) -> Result<bool, ClientError> {
        let answer = self.meta.query(&own_creds(), pb::GetattrQuery { ino: inode.ino.get() }).await?;
        answer.reply.attr.iter().for_each(|attr| inode.observe(attr));
        Ok(inode.state.lock().version() > version)
    }

    async fn merge(
        &self,
        inode: &Inode,
        write_backs: &WriteBacks<'_>,
        session: SessionId,
        merge: &mut Merge,
    ) -> Result<(), ClientError> {
        let is_contended = write_backs.may_spare && !write_backs.is_late && merge.attempts >= CONTENDED_FROM_ATTEMPT;
        if is_contended {
            let suspect = |base: &Base| {
                Some(Conflict { range: base.range.clone(), base: base.source.clone()?, theirs: Source::Hole })
            };
            let all: Vec<_> = write_backs.bases.iter().flatten().filter_map(suspect).collect();
            match self.spare(write_backs, &all, merge).await {
                Ok(true) => return Ok(()),
                // The base of a page without a conflict is not needed.
                Ok(false) | Err(ClientError::Damaged(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let mut conflicts = Vec::new();
        for bases in &write_backs.bases {
            let mut of_slice = Vec::new();
            for base in bases.iter().filter(|base| base.is_stale(write_backs.own_since)) {
                self.find_conflicts(inode, base, &mut of_slice).await?;
            }
            conflicts.extend((!of_slice.is_empty()).then_some(of_slice));
        }
        if write_backs.may_spare && self.spare(write_backs, &conflicts.concat(), merge).await? {
            return Ok(());
        }
        merge.condition.spared.clear();
        merge.condition.merged = guarded(write_backs, &Ranges::default());
        if conflicts != merge.patched {
            self.delete_patches(merge).await;
            let patch = |conflicts| self.store_patch(write_backs, conflicts, session);
            let patches: Vec<_> = conflicts.iter().map(Vec::as_slice).map(patch).collect();
            merge.condition.patches = futures::stream::iter(patches).buffered(PATCHES_AT_ONCE).try_collect().await?;
            merge.patched = conflicts;
        }
        Ok(())
    }

    /// Lets the commit spare the bytes of these conflicts that keep the file's value. False: they are too scattered.
    async fn spare(
        &self,
        write_backs: &WriteBacks<'_>,
        conflicts: &[Conflict],
        merge: &mut Merge,
    ) -> Result<bool, ClientError> {
        let mut spared = Ranges::default();
        for conflict in conflicts {
            for range in self.blocks_of(conflict.range.clone()) {
                let conflict = std::slice::from_ref(conflict);
                let sides = self.sides(write_backs.batch, conflict, range.clone(), write_backs.is_late).await?;
                let is_kept = |at: usize| {
                    let theirs = sides.theirs.get(at).copied().unwrap_or_default();
                    keeps_theirs(sides.ours[at], sides.base[at], theirs, write_backs.is_late)
                };
                let kept: Vec<bool> = (0..sides.ours.len()).map(is_kept).collect();
                let mut start = range.start;
                for run in kept.chunk_by(bool::eq) {
                    let end = start + run.len() as u64;
                    if run[0] {
                        spared.insert(start..end);
                    }
                    if spared.count() > COMMIT_SLICES_MAX {
                        return Ok(false);
                    }
                    start = end;
                }
            }
        }
        self.delete_patches(merge).await;
        // Late data must still give way to what others write there meanwhile.
        let compared = conflicts.iter().filter(|_| !write_backs.is_late).map(|conflict| conflict.range.clone());
        merge.condition.merged = guarded(write_backs, &compared.collect());
        merge.condition.spared = spared.within(0..u64::MAX).collect();
        Ok(true)
    }

    /// Splits a range into parts of the size of a block.
    fn blocks_of(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> + use<> {
        let len = u64::from(self.block_bytes);
        range.clone().step_by(len as usize).map(move |start| start..range.end.min(start + len))
    }

    /// Compares a base with the committed slices of its range.
    async fn find_conflicts(&self, inode: &Inode, base: &Base, out: &mut Vec<Conflict>) -> Result<(), ClientError> {
        let Some(source) = &base.source else { return Ok(()) };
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
    async fn store_patch(
        &self,
        write_backs: &WriteBacks<'_>,
        conflicts: &[Conflict],
        session: SessionId,
    ) -> Result<pb::Piece, ClientError> {
        let start = conflicts.first().map_or(0, |first| first.range.start);
        let end = conflicts.last().map_or(0, |last| last.range.end);
        let slice_id = self.slice_ids.next(session);
        let mut block_crc32c = Vec::new();
        for (index, range) in (0..).zip(self.blocks_of(start..end)) {
            let Sides { mut ours, base, theirs } = self.sides(write_backs.batch, conflicts, range, true).await?;
            for ((ours, base), theirs) in ours.iter_mut().zip(base).zip(theirs) {
                if keeps_theirs(*ours, base, theirs, write_backs.is_late) {
                    *ours = theirs;
                }
            }
            block_crc32c.push(self.uploader.put_packed(slice_id, index, ours.into()).await?);
        }
        let chunk = chunk_of(start);
        let chunk_offset = (start % u64::from(CHUNK_BYTES)) as u32;
        let len = (end - start) as u32;
        Ok(pb::Piece { chunk, chunk_offset, len, slice_id, slice_len: len, block_crc32c, ..Default::default() })
    }

    /// Reads a range. Without `needs_theirs`, the file's side stays empty.
    async fn sides(
        &self,
        batch: &Batch,
        conflicts: &[Conflict],
        range: Range<u64>,
        needs_theirs: bool,
    ) -> Result<Sides, ClientError> {
        let ours = self.fetcher.plan_of(range.clone(), batch.slices.clone())?;
        // Outside of the conflicts, all three are the same.
        let side = |source_of: fn(&Conflict) -> &Source| {
            let inside = conflicts.iter().filter(|conflict| overlap(&conflict.range, &range).is_some());
            let spans =
                inside.map(|conflict| Span { range: conflict.range.clone(), source: source_of(conflict).clone() });
            overlay(&range, ours.clone(), spans.collect())
        };
        let base = side(|conflict| &conflict.base);
        let theirs = if needs_theirs { side(|conflict| &conflict.theirs) } else { Vec::new() };
        let read = async |plan| self.fetcher.gather(plan, Manner::Sparing).await.map(|pieces| pieces.concat());
        Ok(Sides { base: read(base).await?, theirs: read(theirs).await?, ours: read(ours).await? })
    }

    /// Only for patches that no commit has taken.
    async fn delete_patches(&self, merge: &mut Merge) {
        let block_bytes = self.block_bytes;
        merge.patched.clear();
        for pb::Piece { slice_id, slice_len, .. } in std::mem::take(&mut merge.condition.patches) {
            let name = |index| BlockName { slice_id, index, len: block_bytes.min(slice_len - index * block_bytes) };
            let names: Vec<_> = (0..slice_len.div_ceil(block_bytes)).map(name).collect();
            self.uploader.delete_unnamed(&names).await;
        }
    }
}
