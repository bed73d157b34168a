//! The pieces of one chunk of a file: which part of which slice shows each byte.
//!
//! *Settled* pieces never overlap, and their keys are ordered by where they end. *Waiting* pieces lie above them,
//! newest on top. A new piece is settled at once if it covers few old ones. Otherwise a part of it waits, and each
//! later change of the chunk settles some more. So the work of one log entry is bounded, however many pieces a write
//! covers, and hidden pieces are always removed in the end.
//!
//! One entry settles about 1024 pieces, which is more than it adds. A read asks for its own range only, and a page that
//! is overwritten again and again costs one key. We rejected a plain list of all slices, newest on top: it grows with
//! each overwrite, until the file is too slow to read.

use super::pieces;
use super::slices::{add_name, drop_name};
use crate::apply::context::Context;
use crate::store::inode_record::SlicePiece;
use crate::store::keys::{self, Key};
use crate::store::read::{self, StoredSlice};
use crate::store::records::Usage;
use crate::store::{KvRead, StoreError, txn::Txn};
use holdfast_proto::overlay::Overlay;
use std::ops::{ControlFlow, Range};

/// Pieces that each change of a chunk may look at in any case. One new piece adds at most two to the later work, so the
/// number of waiting pieces shrinks with each change.
const WORK_MIN: usize = 4;

#[derive(Clone, Copy, Debug)]
pub struct Chunk {
    pub volume: u32,
    pub ino: u64,
    pub number: u32,
    pub block_bytes: u32,
}

/// Where one look at a chunk ends: behind so many pieces, or so many bytes that they have with them.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    pub pieces: usize,
    pub inline_bytes: usize,
}

impl Limit {
    pub fn pieces(pieces: usize) -> Limit {
        Limit { pieces, inline_bytes: 1 << 20 }
    }
}

/// The visible pieces of a range, in order. Gaps are holes.
pub struct Seen {
    pub pieces: Vec<SlicePiece>,
    /// Up to here `pieces` is complete.
    pub reached: u32,
}

impl Chunk {
    fn key(&self, order: u64) -> Key {
        keys::slice(self.volume, self.ino, self.number, order)
    }

    fn settled_key(&self, end: u32) -> Key {
        keys::settled(self.volume, self.ino, self.number, end)
    }

    /// Writes a piece or a hole over what is there. Takes at most one number from `cx.orders`. The caller saves the
    /// usage.
    pub(crate) fn lay(
        &self,
        txn: &mut Txn<'_>,
        cx: &mut Context<'_>,
        usage: &mut Usage,
        piece: SlicePiece,
    ) -> Result<(), StoreError> {
        cx.work.earn(WORK_MIN);
        if self.oldest_waiting(txn)?.is_none() {
            return self.settle(txn, cx, usage, None, piece);
        }
        pieces::put(txn, usage, &self.key(cx.orders.take()), &piece);
        while cx.work.left() > 0
            && let Some(oldest) = self.oldest_waiting(txn)?
        {
            pieces::remove(txn, usage, &self.key(oldest.order), &oldest.piece);
            self.settle(txn, cx, usage, Some(oldest.order), oldest.piece)?;
        }
        Ok(())
    }

    /// Like `lay`, for a new slice behind the end of the file. Nothing is there, unless the state is damaged.
    pub fn append(
        &self,
        txn: &mut Txn<'_>,
        cx: &mut Context<'_>,
        usage: &mut Usage,
        piece: SlicePiece,
    ) -> Result<(), StoreError> {
        let (found, _) = self.settled(txn, piece.chunk_offset..u32::MAX, Limit::pieces(1))?;
        if !found.is_empty() {
            return self.lay(txn, cx, usage, piece);
        }
        pieces::put(txn, usage, &self.settled_key(piece.chunk_end() as u32), &piece);
        Ok(())
    }

    /// Replaces settled pieces by this one, as far as the work budget allows. The rest waits, under the same order.
    fn settle(
        &self,
        txn: &mut Txn<'_>,
        cx: &mut Context<'_>,
        usage: &mut Usage,
        order: Option<u64>,
        piece: SlicePiece,
    ) -> Result<(), StoreError> {
        let range = piece.chunk_offset..piece.chunk_end() as u32;
        let reached = self.clear(txn, cx, usage, range.clone())?;
        if reached < range.end {
            let order = order.unwrap_or_else(|| cx.orders.take());
            pieces::put(txn, usage, &self.key(order), &piece.part(reached..range.end, self.block_bytes));
        }
        if reached == range.start || piece.slice_id == 0 {
            return Ok(());
        }
        let mut now = piece.part(range.start..reached, self.block_bytes);
        if reached < range.end {
            add_name(txn, self.volume, &piece)?;
        }
        // A slice that was copied or settled in parts becomes one piece again.
        if now.slice_offset > 0
            && let Some(before) = self.ends_at(txn, now.chunk_offset)?
            && before.goes_on_as(&now)
        {
            pieces::remove(txn, usage, &self.settled_key(now.chunk_offset), &before);
            drop_name(txn, usage, self.volume, &now, cx.log_index)?;
            now = before.joined(&now, self.block_bytes);
        }
        pieces::put(txn, usage, &self.settled_key(reached), &now);
        Ok(())
    }

    /// Removes a range from the settled pieces, from its start on, as far as the work budget allows. Returns how far it
    /// came.
    fn clear(
        &self,
        txn: &mut Txn<'_>,
        cx: &mut Context<'_>,
        usage: &mut Usage,
        range: Range<u32>,
    ) -> Result<u32, StoreError> {
        let (found, reached) = self.settled(txn, range.clone(), Limit::pieces(cx.work.left()))?;
        cx.work.spend(found.len());
        for old in found {
            let (start, end) = (old.chunk_offset, old.chunk_end() as u32);
            let (sticks_out_before, sticks_out_behind) = (start < range.start, end > range.end);
            pieces::remove(txn, usage, &self.settled_key(end), &old);
            if sticks_out_behind {
                pieces::put(txn, usage, &self.settled_key(end), &old.part(range.end..end, self.block_bytes));
            }
            if sticks_out_before {
                let rest = old.part(start..range.start, self.block_bytes);
                pieces::put(txn, usage, &self.settled_key(range.start), &rest);
            }
            match (sticks_out_before, sticks_out_behind) {
                (true, true) => add_name(txn, self.volume, &old)?,
                (false, false) => drop_name(txn, usage, self.volume, &old, cx.log_index)?,
                _ => {}
            }
        }
        Ok(reached)
    }

    /// The first settled pieces in a range, and how far they reach.
    fn settled(
        &self,
        view: &dyn KvRead,
        range: Range<u32>,
        limit: Limit,
    ) -> Result<(Vec<SlicePiece>, u32), StoreError> {
        let (mut found, mut reached, mut inline_bytes) = (Vec::new(), range.end, 0);
        let start = self.settled_key(range.start + 1);
        read::slices(view, &start, &keys::chunk_slices(self.volume, self.ino, self.number).end(), |slice| {
            if slice.piece.chunk_offset >= range.end {
                return ControlFlow::Break(());
            }
            if found.len() == limit.pieces || inline_bytes >= limit.inline_bytes {
                reached = slice.piece.chunk_offset.max(range.start);
                return ControlFlow::Break(());
            }
            inline_bytes += slice.piece.carried_bytes();
            found.push(slice.piece);
            ControlFlow::Continue(())
        })?;
        Ok((found, reached))
    }

    fn ends_at(&self, view: &dyn KvRead, end: u32) -> Result<Option<SlicePiece>, StoreError> {
        read::slice(view, &self.settled_key(end))
    }

    fn each_waiting(
        &self,
        view: &dyn KvRead,
        visit: impl FnMut(StoredSlice) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let start = keys::chunk_slices(self.volume, self.ino, self.number);
        read::slices(view, &start, &self.settled_key(0), visit)
    }

    fn oldest_waiting(&self, view: &dyn KvRead) -> Result<Option<StoredSlice>, StoreError> {
        let mut oldest = None;
        self.each_waiting(view, |slice| {
            oldest = Some(slice);
            ControlFlow::Break(())
        })?;
        Ok(oldest)
    }

    /// The visible pieces of a range.
    ///
    /// # Errors
    /// Storage or stored data is damaged.
    pub fn seen(&self, view: &dyn KvRead, range: Range<u32>, limit: Limit) -> Result<Seen, StoreError> {
        let (mut layers, reached) = self.settled(view, range.clone(), limit)?;
        let settled_count = layers.len();
        self.each_waiting(view, |slice| {
            if slice.piece.chunk_offset < reached && slice.piece.chunk_end() > u64::from(range.start) {
                layers.push(slice.piece);
            }
            ControlFlow::Continue(())
        })?;
        let within = |piece: &SlicePiece| piece.chunk_offset.max(range.start)..(piece.chunk_end() as u32).min(reached);
        if layers.len() == settled_count {
            let pieces = layers.iter().map(|piece| piece.part(within(piece), self.block_bytes)).collect();
            return Ok(Seen { pieces, reached });
        }
        let mut overlay = Overlay::default();
        for (index, piece) in layers.iter().enumerate() {
            let Range { start, end } = within(piece);
            overlay.paint(u64::from(start)..u64::from(end), index);
        }
        let runs = overlay.into_spans().filter(|run| layers[run.of].slice_id != 0);
        let part = |start: u64, end: u64, of: usize| layers[of].part(start as u32..end as u32, self.block_bytes);
        let mut pieces: Vec<_> = runs.map(|run| part(run.range.start, run.range.end, run.of)).collect();
        let reached = pieces.get(limit.pieces).map_or(reached, |next| next.chunk_offset);
        pieces.truncate(limit.pieces);
        Ok(Seen { pieces, reached })
    }
}
