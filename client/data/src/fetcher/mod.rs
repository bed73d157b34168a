//! Fetcher: finds out where the bytes of a range are, and fetches them. It asks the cluster for lists of slices, and
//! the caches and the store for blocks. It changes no data, so a commit can use it.
//!
//! Invariant: a plan and the size that comes with it are of one moment. The memory of all lists is bounded.

mod imported;
mod seek;

pub(crate) use imported::Attempt;
pub use seek::Seek;

use crate::config::DataConfig;
use crate::file_state::FileState;
use crate::files::Files;
use crate::inode::Inode;
use crate::open_file::OpenFile;
use crate::prefetcher::Prefetcher;
use crate::read_plan::{SliceMap, Source, Span, overlay};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::BlockStore;
use holdfast_blocks::read::{Block, Blocks, Manner, Parts};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::{Meta, own_creds};
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

/// The server may add the slices of this many further bytes, if they are few. So random reads rarely ask.
const AHEAD_BYTES: u64 = 64 * CHUNK_BYTES as u64;
/// Attempts to get a list of slices that no commit of this mount overtakes.
const LIST_ATTEMPTS_MAX: u32 = 100;

/// A plan ends with the list of slices that gives it so many spans. The rest of the range needs another plan.
const PLAN_SPANS_MAX: usize = 2048;
/// Spans of one read that are fetched at the same time.
const FETCHES_MAX: usize = 256;
/// A read of more spans copies them into one buffer.
const UNCOPIED_SPANS_MAX: usize = 1024;
/// Memory for the lists of slices of all files. Files below the second bound keep theirs.
const LISTS_BYTES_MAX: usize = 32 << 20;
const SMALL_LISTS_BYTES: usize = 256 << 10;

/// The bytes that a plan is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum View {
    Committed,
    /// With all dirty data.
    Dirty,
    /// Ends before uncommitted appends. Their commit may move them, so a follower would get them twice.
    Settled,
    /// As `Settled`, for the kernel's pages.
    Pages,
    /// As `Dirty`, for the kernel's pages.
    DirtyPages,
    /// As `Committed`, for pages that the kernel has already.
    OldPages,
}

impl View {
    fn is_for_pages(self) -> bool {
        matches!(self, View::Pages | View::DirtyPages | View::OldPages)
    }
}

/// Records a plan of a range as the bases of its pages, if it is for the kernel. `size`: that of the file in this view.
fn record_bases(state: &mut FileState, plan: &mut Vec<Span>, range: &Range<u64>, size: u64, view: View) {
    if !view.is_for_pages() || state.bases().is_none() {
        return;
    }
    let len = plan.len();
    let end = plan.last().map_or(range.start, |span| span.range.end);
    // The kernel fills the rest behind the end of the file with zeros.
    if end >= size && end < range.end {
        plan.push(Span { range: end..range.end, source: Source::Hole });
    }
    if view == View::OldPages {
        state.pages_listed(plan);
    } else {
        state.pages_filled(plan);
    }
    plan.truncate(len);
}

static ZEROS: [u8; 1 << 20] = [0; 1 << 20];

pub struct Fetcher {
    meta: Meta,
    config: Arc<DataConfig>,
    files: Arc<Files>,
    blocks: Arc<Blocks>,
    parts: Arc<Parts>,
    prefetcher: Arc<Prefetcher>,
}

impl Fetcher {
    pub(crate) fn new(
        files: &Arc<Files>,
        config: &Arc<DataConfig>,
        blocks: &Arc<Blocks>,
        prefetcher: &Arc<Prefetcher>,
        parts: Arc<Parts>,
    ) -> Self {
        Fetcher {
            meta: files.meta().clone(),
            config: config.clone(),
            files: files.clone(),
            blocks: blocks.clone(),
            parts,
            prefetcher: prefetcher.clone(),
        }
    }

    pub(crate) fn store(&self) -> &BlockStore {
        &self.blocks.store
    }

    /// A whole block.
    pub(crate) async fn block(&self, block: Block) -> Result<Bytes, ClientError> {
        self.blocks.get(block).await
    }

    /// Its object is about to be deleted, or to get other bytes.
    pub(crate) fn uncache(&self, block: Block) {
        self.blocks.cache.remove(block.id);
    }

    /// As `plan`, with appended data where it is now.
    pub(crate) async fn plan_in_place(
        &self,
        inode: &Inode,
        range: Range<u64>,
        view: View,
    ) -> Result<(Vec<Span>, u64), ClientError> {
        self.plan(inode, range, view, || std::future::ready(false)).await
    }

    /// The spans of a range, or of its beginning if they are many, and the end of the file. Both are of one moment.
    /// `find_place` moves appended data to the end of the file, and returns whether it could.
    pub(crate) async fn plan<F: Future<Output = bool>>(
        &self,
        inode: &Inode,
        range: Range<u64>,
        view: View,
        find_place: impl Fn() -> F,
    ) -> Result<(Vec<Span>, u64), ClientError> {
        let (mut reached, mut attempts) = (None, 0);
        while attempts < LIST_ATTEMPTS_MAX {
            // Each answer may tell of a truncation. Appends in their old place would then follow a hole.
            let has_place = find_place().await;
            let plan = |state: &mut FileState| {
                let follows_hole = state.dirty().appended_at().is_some_and(|(at, _)| at > state.committed_size());
                if has_place && follows_hole && state.is_displaced() {
                    return None;
                }
                let planned = self.plan_now(inode.ino, state, range.clone(), view);
                let (mut spans, size) = match planned {
                    Ok(planned) => planned,
                    Err(unknown) => return Some(Err(unknown..range.end.min(state.committed_size()))),
                };
                record_bases(state, &mut spans, &range, size, view);
                Some(Ok((spans, size)))
            };
            let planned = if view.is_for_pages() { inode.change(plan) } else { plan(&mut inode.state.lock()) };
            let Range { start: from, end: to } = match planned {
                Some(Ok(planned)) => return Ok(planned),
                Some(Err(unknown)) => unknown,
                None => {
                    attempts += 1;
                    continue;
                }
            };
            // A long range takes several answers. An answer without progress makes this a new attempt.
            if reached.replace(from) >= Some(from) {
                attempts += 1;
            }
            let ask = pb::ReadSlicesQuery { ino: inode.ino.get(), from, to, ahead: to + AHEAD_BYTES };
            let mut reply = self.meta.query(&own_creds(), ask).await?.reply;
            self.config.crypt_inline(&mut reply.slices);
            self.reach_sources(inode.ino, &reply.slices).await?;
            if reply.end <= from {
                return Err(ClientError::Protocol(format!("no slices of inode {} from {from} on", inode.ino)));
            }
            let absorbed = inode.state.lock().listed(reply, from, Instant::now());
            absorbed.map_err(ClientError::Protocol)?;
            self.bound_lists(inode, &(range.start..to.min(from + 1)));
        }
        let ino = inode.ino;
        Err(ClientError::Unavailable(format!("inode {ino} changes faster than its slices can be read; try again")))
    }

    /// Forgets lists of slices if they take too much memory, except those of this file in `wanted`.
    fn bound_lists(&self, inode: &Inode, wanted: &Range<u64>) {
        let list_bytes = |inode: &Inode| inode.state.lock().lists().bytes();
        if list_bytes(inode) <= SMALL_LISTS_BYTES {
            return;
        }
        let mut large = self.files.all();
        large.retain(|other| list_bytes(other) > SMALL_LISTS_BYTES);
        if large.iter().map(|other| list_bytes(other)).sum::<usize>() > LISTS_BYTES_MAX {
            for other in large {
                let kept = if other.ino == inode.ino { wanted.clone() } else { 0..0 };
                other.state.lock().forget_lists_outside(&kept);
            }
        }
    }

    /// As `plan`, from what is known here.
    ///
    /// # Errors
    /// The first offset whose slices are unknown.
    pub(crate) fn plan_now(
        &self,
        ino: Ino,
        state: &FileState,
        range: Range<u64>,
        view: View,
    ) -> Result<(Vec<Span>, u64), u64> {
        let size = match view {
            View::Committed | View::OldPages => state.committed_size(),
            View::Dirty | View::DirtyPages => state.size_now(),
            View::Settled | View::Pages => state.settled_size(),
        };
        let mut end = range.end.min(size);
        if range.start >= end {
            return Ok((Vec::new(), size));
        }
        // There are no committed slices beyond the committed size.
        let known_to = end.min(state.committed_size()).max(range.start);
        let (mut base, mut at) = (Vec::new(), range.start);
        while at < known_to && base.len() < PLAN_SPANS_MAX {
            let map = state.lists().at(at).ok_or(at)?;
            let to = known_to.min(map.range().end);
            self.blocks.store.imports.note_in(Some(ino.get()), map.slices_in(at..to), self.config.block_bytes);
            map.pieces(at..to, self.config.block_bytes, &mut base);
            at = to;
        }
        if at < known_to {
            end = at;
        } else if end > known_to {
            base.push(Span { range: known_to..end, source: Source::Hole });
        }
        let range = range.start..end;
        let dirty =
            if matches!(view, View::Committed | View::OldPages) { Vec::new() } else { state.dirty().pieces(&range) };
        Ok((overlay(&range, base, dirty), size))
    }

    /// What these slices show in a range.
    pub(crate) fn plan_of(&self, range: Range<u64>, slices: Vec<pb::Piece>) -> Result<Vec<Span>, ClientError> {
        let (mut plan, block_bytes) = (Vec::new(), self.config.block_bytes);
        let map = SliceMap::new(range.clone(), slices, block_bytes).map_err(ClientError::Protocol)?;
        self.blocks.store.imports.note(map.slices_in(range.clone()), block_bytes);
        map.pieces(range, block_bytes, &mut plan);
        Ok(plan)
    }

    /// Fetches the blocks of a plan side by side, and returns the wanted parts. Only very many of them are copied.
    pub(crate) async fn gather(&self, plan: Vec<Span>, manner: Manner) -> Result<Vec<Bytes>, ClientError> {
        if let [span] = plan.as_slice() {
            return Box::pin(self.bytes_of(span, manner)).await;
        }
        let is_copied = plan.len() > UNCOPIED_SPANS_MAX;
        let fetches = futures::stream::iter(plan).map(|span| async move { self.bytes_of(&span, manner).await });
        let mut fetched = fetches.buffered(FETCHES_MAX).boxed();
        let mut pieces = Vec::new();
        let mut joined = Vec::new();
        while let Some(more) = fetched.try_next().await? {
            if is_copied {
                more.iter().for_each(|piece| joined.extend_from_slice(piece));
            } else {
                pieces.extend(more);
            }
        }
        Ok(if is_copied { vec![joined.into()] } else { pieces })
    }

    async fn bytes_of(&self, span: &Span, reader: Manner) -> Result<Vec<Bytes>, ClientError> {
        let Some((block, range, manner)) = span.in_block(reader) else {
            return Ok(match &span.source {
                Source::Memory(bytes) => vec![bytes.clone()],
                _ => zeros((span.range.end - span.range.start) as usize),
            });
        };
        let _pin = block.crc32c.is_none().then(|| self.blocks.store.imports.pin(block.id.slice_id));
        match self.prefetcher.prefetches.take(block, range.clone()).await? {
            Some(bytes) => Ok(vec![bytes]),
            None if reader != Manner::Whole => self.parts.get_alone(block, range, manner).await,
            None => self.parts.get(block, range, manner).await,
        }
    }

    /// The verified bytes that these pieces of a file show in a range.
    ///
    /// # Errors
    /// `Damaged`: a block is gone. Others: the store or the cluster has failed.
    pub async fn read_pieces(
        &self,
        ino: Ino,
        pieces: Vec<pb::Piece>,
        range: Range<u64>,
    ) -> Result<Vec<Bytes>, ClientError> {
        self.reach_sources(ino, &pieces).await?;
        self.gather(self.plan_of(range, pieces)?, Manner::Sparing).await
    }

    /// The next read of the file asks the cluster for its slices, which may have been packed into other objects.
    pub fn forget_slices(&self, ino: Ino) {
        self.meta.forget_slices(ino.get());
        self.prefetcher.take_slices(ino, 0);
        if let Some(inode) = self.files.get(ino) {
            inode.state.lock().forget_lists_outside(&(0..0));
        }
    }

    /// Names of the objects of a slice, below the volume's prefix. A hole has none.
    pub fn object_keys(&self, slice: &pb::Piece) -> Vec<String> {
        if slice.slice_id == 0 {
            return Vec::new();
        }
        holdfast_blocks::keys::slice_keys(slice.slice_id, slice.slice_len, self.config.block_bytes)
    }

    /// Records the bases of pages that the kernel has kept from an earlier open, and that lack no commit. False: their
    /// slices are too many, or the cluster does not answer.
    pub async fn adopt_pages(&self, file: &OpenFile, pages: Range<u64>) -> bool {
        let Ok((plan, size)) = self.plan_in_place(&file.inode, pages.clone(), View::OldPages).await else {
            return false;
        };
        plan.last().is_none_or(|span| span.range.end >= pages.end.min(size))
    }

    /// Gives the pages whose bases are in deleted slices the slices that have replaced those, as after a compaction.
    /// False: some pages have other bytes than the file, and need their slices until the kernel drops them.
    pub async fn renew_bases(&self, ino: Ino, deleted: &BTreeSet<u64>) -> bool {
        let Some(inode) = self.files.get(ino) else { return true };
        let pages = || inode.state.lock().bases().map(|bases| bases.pages_from(deleted)).unwrap_or_default();
        for mut range in pages() {
            while !range.is_empty() {
                let Ok((plan, _)) = self.plan_in_place(&inode, range.clone(), View::OldPages).await else {
                    return false;
                };
                range.start = plan.last().map_or(range.end, |span| span.range.end);
            }
        }
        pages().is_empty()
    }

    /// Drops a block from the caches of this machine.
    pub(crate) fn evict(&self, block: Block) {
        self.prefetcher.prefetches.forget(block.id);
        self.parts.forget(block);
        self.blocks.store.forget(block.name());
    }

    /// Whether the cache in memory has these parts of a block.
    pub(crate) fn has_in_memory(&self, block: Block, parts: &Range<u32>) -> bool {
        self.parts.has(block, parts)
    }
}

fn zeros(len: usize) -> Vec<Bytes> {
    let mut out = Vec::with_capacity(len.div_ceil(ZEROS.len()));
    let mut left = len;
    while left > 0 {
        let n = left.min(ZEROS.len());
        out.push(Bytes::from_static(&ZEROS[..n]));
        left -= n;
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Tuning;
    use crate::model_test::{fixture, small};
    use crate::testing::FileCalls;

    #[tokio::test]
    async fn each_view_has_its_own_end_and_planning_commits_nothing() {
        let f = fixture(small(), Tuning::default()).await;
        let (fetcher, file) = (&f.data.fetcher, f.data.open(&f.meta.create(Ino::new(3))));
        f.data.write(&file, 0, "a".into()).await.expect("write");
        f.data.flush(&file).await.expect("flush");
        f.data.write(&file, 1, "b".into()).await.expect("write");
        f.data.append(&file, "c".into()).await.expect("append");
        fetcher.forget_slices(Ino::new(3));
        for (view, shown) in [(View::Committed, "a"), (View::Settled, "ab"), (View::Dirty, "abc")] {
            let (plan, size) = fetcher.plan_in_place(&file.inode, 0..10, view).await.expect("plans");
            assert_eq!(size, shown.len() as u64);
            assert_eq!(fetcher.gather(plan, Manner::Whole).await.expect("fetches").concat(), shown.as_bytes());
        }
        assert_eq!(f.meta.commits(), 1);
    }
}
