//! Reads a range of a file: committed slices, with the dirty data of this mount over them.

mod imported;

use super::inode::{Inode, State};
use super::layout::range_of;
use super::patience::Patience;
use super::read_plan::{SliceMap, Source, Span, overlay};
use super::{Data, OpenFile};
use bytes::Bytes;
use futures::future::try_join_all;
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

static ZEROS: [u8; 1 << 20] = [0; 1 << 20];

impl<M: MetaApi> Data<M> {
    pub(super) async fn read_range(&self, file: &OpenFile, offset: u64, len: u32) -> Result<Vec<Bytes>, ClientError> {
        let inode = &file.inode;
        let (plan, size) = self.plan(inode, offset, u64::from(len)).await?;
        let Some(end) = plan.last().map(|piece| piece.range.end) else { return Ok(Vec::new()) };
        let manner = self.read_ahead(file, &plan, offset..end, size);
        let (attempt, began) = (self.imported_attempt(&plan), Instant::now());
        let gathered = self.gather(plan, manner).await;
        self.count_wait(inode.ino, &(offset..end), began.elapsed());
        match gathered {
            Err(ClientError::Object(_))
                if let Some(attempt) = &attempt
                    && self.may_go_better(inode, attempt).await =>
            {
                self.read_again(inode, offset, len).await
            }
            Err(error @ ClientError::Object(_)) if attempt.is_some() => {
                tracing::error!(ino = inode.ino, offset, %error, "cannot read an imported file");
                Err(error)
            }
            Err(ClientError::Damaged(_)) if attempt.is_some() => self.read_again(inode, offset, len).await,
            Err(ClientError::Damaged(reason)) => {
                let ino = inode.ino;
                tracing::warn!(ino, offset, reason, "a block is damaged or gone, asking metadata for the newest list");
                self.read_again(inode, offset, len).await
            }
            Err(ClientError::NotUploaded(_)) => self.read_again(inode, offset, len).await,
            other => other,
        }
    }

    /// Others may have overwritten a range and deleted its blocks since the list of slices was fetched. So a missing
    /// block is damage only if the newest list names it, and its writer has had the time to upload it.
    async fn read_again(&self, inode: &Arc<Inode>, offset: u64, len: u32) -> Result<Vec<Bytes>, ClientError> {
        let mut patience = Patience::new(self.config.stage_wait);
        let result = loop {
            self.forget_slices(inode.ino);
            let (plan, _) = self.plan(inode, offset, u64::from(len)).await?;
            match self.gather(plan, Manner::Whole).await {
                Err(error) if patience.tries_again(&error).await => {}
                result => break result,
            }
        };
        if let Err(error) = &result {
            tracing::error!(ino = inode.ino, offset, %error, "cannot read");
        }
        result
    }

    /// The pieces of a range and the size of the file, both of one moment.
    pub(super) async fn plan(
        &self,
        inode: &Arc<Inode>,
        offset: u64,
        len: u64,
    ) -> Result<(Vec<Span>, u64), ClientError> {
        let (mut reached, mut attempts) = (None, 0);
        while attempts < LIST_ATTEMPTS_MAX {
            // Each answer may tell of a truncation. Appends in their old place would then follow a hole.
            let has_place = self.find_place(inode).await;
            let (from, to) = {
                let state = inode.state.lock();
                if has_place && state.is_displaced() && state.dirty.appended_at().is_some_and(|(at, _)| at > state.size)
                {
                    attempts += 1;
                    continue;
                }
                match self.plan_now(inode.ino, &state, offset, len) {
                    Ok(plan) => return Ok(plan),
                    Err(unknown) => (unknown, offset.saturating_add(len).min(state.size)),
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
        }
        let ino = inode.ino;
        Err(ClientError::Unavailable(format!("inode {ino} changes faster than its slices can be read; try again")))
    }

    /// The same from what is known here.
    ///
    /// # Errors
    /// The first offset whose slices are unknown.
    pub(super) fn plan_now(&self, ino: u64, state: &State, offset: u64, len: u64) -> Result<(Vec<Span>, u64), u64> {
        let size = state.size_now();
        let end = offset.saturating_add(len).min(size);
        if offset >= end {
            return Ok((Vec::new(), size));
        }
        // There are no committed slices beyond the committed size.
        let known_to = end.min(state.size).max(offset);
        let (mut base, mut at) = (Vec::new(), offset);
        while at < known_to {
            let map = state.map_at(at).ok_or(at)?;
            let to = known_to.min(map.range().end);
            self.blocks.store.imports.note_in(Some(ino), map.slices_in(at..to), self.config.block_bytes);
            map.pieces(at..to, self.config.block_bytes, &mut base);
            at = to;
        }
        if end > known_to {
            base.push(Span { range: known_to..end, source: Source::Hole });
        }
        let range = offset..end;
        Ok((overlay(&range, base, state.dirty.pieces(&range)), size))
    }

    /// Whether the file has the bytes of a slice in their place, going by the metadata's answer about that place.
    pub(super) async fn has_bytes(&self, reply: &pb::ReadSlicesReply, slice: &pb::Piece) -> bool {
        let range = range_of(slice);
        let size = reply.attr.as_ref().map_or(0, |attr| attr.size);
        if reply.end < range.end || size < range.end {
            return false;
        }
        let bytes = async |slices| {
            Ok::<_, ClientError>(self.gather(self.plan_of(range.clone(), slices)?, Manner::Sparing).await?.concat())
        };
        matches!((bytes(reply.slices.clone()).await, bytes(vec![slice.clone()]).await), (Ok(a), Ok(b)) if a == b)
    }

    /// What these slices show in a range.
    pub(super) fn plan_of(&self, range: Range<u64>, slices: Vec<pb::Piece>) -> Result<Vec<Span>, ClientError> {
        let (mut plan, block_bytes) = (Vec::new(), self.config.block_bytes);
        let map = SliceMap::new(range.clone(), slices, block_bytes).map_err(ClientError::Protocol)?;
        self.blocks.store.imports.note(map.slices_in(range.clone()), block_bytes);
        map.pieces(range, block_bytes, &mut plan);
        Ok(plan)
    }

    /// Fetches all blocks of a plan at once, and returns the wanted parts without copying them.
    pub(super) async fn gather(&self, plan: Vec<Span>, manner: Manner) -> Result<Vec<Bytes>, ClientError> {
        if let [span] = plan.as_slice() {
            return Box::pin(self.bytes_of(span, manner)).await;
        }
        Ok(try_join_all(plan.iter().map(|span| self.bytes_of(span, manner))).await?.into_iter().flatten().collect())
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
