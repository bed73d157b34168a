//! Reads a range of a file: committed slices, with the dirty data of this mount over them.

mod imported;

use super::inode::{Inode, State};
use super::patience::Patience;
use super::read_plan::{SliceMap, Source, Span, overlay};
use super::{Data, OpenFile};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::read::Manner;
use holdfast_common::error::ClientError;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb;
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
pub(super) enum View {
    Committed,
    /// With all dirty data.
    Dirty,
    /// Ends before uncommitted appends. Their commit may move them, so a follower would get them twice.
    Settled,
    /// As `Settled`, for the kernel's pages.
    Pages,
    /// As `Dirty`, for the kernel's pages.
    DirtyPages,
}

static ZEROS: [u8; 1 << 20] = [0; 1 << 20];

impl<M: MetaApi> Data<M> {
    pub(super) async fn read_view(
        &self,
        file: &OpenFile,
        mut range: Range<u64>,
        mut view: View,
    ) -> Result<Vec<Bytes>, ClientError> {
        let inode = &file.inode;
        inode.check()?;
        self.streams.note_read(file.ino);
        let is_unsettled = inode.state.lock().is_unsettled(&range);
        if is_unsettled && let Err(error) = Box::pin(self.flush_inode(inode)).await {
            tracing::warn!(ino = inode.ino, %error, "a read returns data whose commit may still change it");
            view = if view == View::Pages { View::DirtyPages } else { View::Dirty };
        }
        let mut pieces = Vec::new();
        loop {
            let read = self.read_start(file, range.clone(), view).await;
            let (more, end) = inode.check().and(read)?;
            let len: u64 = more.iter().map(|piece| piece.len() as u64).sum();
            range.start += len;
            pieces.extend(more);
            if len == 0 || range.start >= range.end.min(end) {
                return Ok(pieces);
            }
        }
    }

    /// Reads as much of a range as one plan has. Also returns the end of the file in this view.
    async fn read_start(
        &self,
        file: &OpenFile,
        range: Range<u64>,
        view: View,
    ) -> Result<(Vec<Bytes>, u64), ClientError> {
        let inode = &file.inode;
        let offset = range.start;
        let (plan, size) = self.plan(inode, range.clone(), view).await?;
        let Some(end) = plan.last().map(|piece| piece.range.end) else { return Ok((Vec::new(), size)) };
        let manner = self.read_ahead(file, &plan, offset..end, size);
        let (attempt, began) = (self.imported_attempt(&plan), Instant::now());
        let gathered = self.gather(plan, manner).await;
        self.count_wait(inode.ino, &(offset..end), began.elapsed());
        let pieces = match gathered {
            Err(ClientError::Object(_))
                if let Some(attempt) = &attempt
                    && self.may_go_better(inode, attempt).await =>
            {
                self.read_again(inode, range, view).await
            }
            Err(error @ ClientError::Object(_)) if attempt.is_some() => {
                tracing::error!(ino = inode.ino, offset, %error, "cannot read an imported file");
                Err(error)
            }
            Err(ClientError::Damaged(_)) if attempt.is_some() => self.read_again(inode, range, view).await,
            Err(ClientError::Damaged(reason)) => {
                let ino = inode.ino;
                tracing::warn!(ino, offset, reason, "a block is damaged or gone, asking metadata for the newest list");
                self.read_again(inode, range, view).await
            }
            Err(ClientError::NotUploaded(_)) => self.read_again(inode, range, view).await,
            other => other,
        };
        Ok((pieces?, size))
    }

    /// Others may have overwritten a range and deleted its blocks since the list of slices was fetched. So a missing
    /// block is damage only if the newest list names it, and its writer has had the time to upload it.
    async fn read_again(&self, inode: &Arc<Inode>, range: Range<u64>, view: View) -> Result<Vec<Bytes>, ClientError> {
        let mut patience = Patience::new(self.config.stage_wait);
        let result = loop {
            self.forget_slices(inode.ino);
            let (plan, _) = self.plan(inode, range.clone(), view).await?;
            match self.gather(plan, Manner::Whole).await {
                Err(error) if patience.tries_again(&error).await => {}
                result => break result,
            }
        };
        if let Err(error) = &result {
            tracing::error!(ino = inode.ino, offset = range.start, %error, "cannot read");
        }
        result
    }

    /// The spans of a range, or of its beginning if they are many, and the end of the file. Both are of one moment.
    pub(super) async fn plan(
        &self,
        inode: &Arc<Inode>,
        range: Range<u64>,
        view: View,
    ) -> Result<(Vec<Span>, u64), ClientError> {
        let (mut reached, mut attempts) = (None, 0);
        while attempts < LIST_ATTEMPTS_MAX {
            // Each answer may tell of a truncation. Appends in their old place would then follow a hole.
            // A commit asks for the committed view, and must not wait for itself.
            let has_place = view != View::Committed && self.find_place(inode).await;
            let (from, to) = {
                let mut state = inode.state.lock();
                if has_place && state.is_displaced() && state.dirty.appended_at().is_some_and(|(at, _)| at > state.size)
                {
                    attempts += 1;
                    continue;
                }
                match self.plan_now(inode.ino, &state, range.clone(), view) {
                    Ok((plan, size)) => {
                        if matches!(view, View::Pages | View::DirtyPages) {
                            // The kernel fills the rest behind the end with zeros.
                            let end = plan.last().map(|span| span.range.end).filter(|end| *end < size);
                            state.bases.filled(range.start..end.unwrap_or(range.end));
                        }
                        return Ok((plan, size));
                    }
                    Err(unknown) => (unknown, range.end.min(state.size)),
                }
            };
            // A long range takes several answers. An answer without progress makes this a new attempt.
            if reached.replace(from) >= Some(from) {
                attempts += 1;
            }
            let ask = pb::ReadSlicesQuery { ino: inode.ino, from, to, ahead: to + AHEAD_BYTES };
            let mut reply = self.meta.query(&own_creds(), ask).await?.reply;
            self.crypt_inline(&mut reply.slices);
            self.reach_sources(inode.ino, &reply.slices).await?;
            if reply.end <= from {
                return Err(ClientError::Protocol(format!("no slices of inode {} from {from} on", inode.ino)));
            }
            let absorbed = inode.state.lock().absorb(reply, from, self.config.block_bytes);
            absorbed.map_err(ClientError::Protocol)?;
            self.bound_lists(inode, &(range.start..to.min(from + 1)));
        }
        let ino = inode.ino;
        Err(ClientError::Unavailable(format!("inode {ino} changes faster than its slices can be read; try again")))
    }

    /// Forgets lists of slices if they take too much memory, except those of this file in `wanted`.
    fn bound_lists(&self, inode: &Inode, wanted: &Range<u64>) {
        let list_bytes = |inode: &Inode| inode.state.lock().lists.bytes();
        if list_bytes(inode) <= SMALL_LISTS_BYTES {
            return;
        }
        let mut large = self.all_inodes();
        large.retain(|other| list_bytes(other) > SMALL_LISTS_BYTES);
        if large.iter().map(|other| list_bytes(other)).sum::<usize>() > LISTS_BYTES_MAX {
            for other in large {
                let kept = if other.ino == inode.ino { wanted.clone() } else { 0..0 };
                other.state.lock().lists.forget_outside(&kept);
            }
        }
    }

    /// As `plan`, from what is known here.
    ///
    /// # Errors
    /// The first offset whose slices are unknown.
    pub(super) fn plan_now(
        &self,
        ino: u64,
        state: &State,
        range: Range<u64>,
        view: View,
    ) -> Result<(Vec<Span>, u64), u64> {
        let size = match view {
            View::Committed => state.size,
            View::Dirty | View::DirtyPages => state.size_now(),
            View::Settled | View::Pages => state.settled_size(),
        };
        let mut end = range.end.min(size);
        if range.start >= end {
            return Ok((Vec::new(), size));
        }
        // There are no committed slices beyond the committed size.
        let known_to = end.min(state.size).max(range.start);
        let (mut base, mut at) = (Vec::new(), range.start);
        while at < known_to && base.len() < PLAN_SPANS_MAX {
            let map = state.lists.at(at).ok_or(at)?;
            let to = known_to.min(map.range().end);
            self.blocks.store.imports.note_in(Some(ino), map.slices_in(at..to), self.config.block_bytes);
            map.pieces(at..to, self.config.block_bytes, &mut base);
            at = to;
        }
        if at < known_to {
            end = at;
        } else if end > known_to {
            base.push(Span { range: known_to..end, source: Source::Hole });
        }
        let range = range.start..end;
        let dirty = if view == View::Committed { Vec::new() } else { state.dirty.pieces(&range) };
        Ok((overlay(&range, base, dirty), size))
    }

    /// What these slices show in a range.
    pub(super) fn plan_of(&self, range: Range<u64>, slices: Vec<pb::Piece>) -> Result<Vec<Span>, ClientError> {
        let (mut plan, block_bytes) = (Vec::new(), self.config.block_bytes);
        let map = SliceMap::new(range.clone(), slices, block_bytes).map_err(ClientError::Protocol)?;
        self.blocks.store.imports.note(map.slices_in(range.clone()), block_bytes);
        map.pieces(range, block_bytes, &mut plan);
        Ok(plan)
    }

    /// Fetches the blocks of a plan side by side, and returns the wanted parts. Only very many of them are copied.
    pub(super) async fn gather(&self, plan: Vec<Span>, manner: Manner) -> Result<Vec<Bytes>, ClientError> {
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
        match self.guesser.guesses.take(block, range.clone()).await? {
            Some(bytes) => Ok(vec![bytes]),
            None if reader != Manner::Whole => self.parts.get_alone_as(block, range, manner).await,
            None => self.parts.get_as(block, range, manner).await,
        }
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
