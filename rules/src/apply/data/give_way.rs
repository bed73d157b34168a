//! Decides which parts of a commit's slices go into the file, when others have changed the file since they were
//! written (rules/src/apply/ops/commits.md).
//!
//! Invariant: a late slice loses exactly the bytes that a later change has written or cut off. If the history cannot
//! tell which those are, the commit is refused.

use super::slices::{self, end_of};
use super::write_history::{Written, changes_after};
use crate::apply::context::{Context, Ruling};
use crate::apply::sessions::lapsed_slots;
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::write_history_record::{Change, Precision};
use crate::store::{KvRead, StoreError, read};
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::overlay::Overlay;
use holdfast_proto::{FsErrno, pb, slice_id};
use std::collections::BTreeSet;
use std::ops::Range;

pub fn range_of(slice: &pb::Piece) -> Range<u64> {
    end_of(slice) - u64::from(slice.len)..end_of(slice)
}

fn ranges(list: &[pb::ByteRange]) -> impl Iterator<Item = Range<u64>> {
    list.iter().map(|range| range.start..range.end)
}

/// The parts of `all` that are not in `removed`, in order.
fn without(all: impl Iterator<Item = Range<u64>>, removed: impl Iterator<Item = Range<u64>>) -> Vec<Range<u64>> {
    let mut overlay = Overlay::default();
    all.for_each(|range| overlay.paint(range, true));
    removed.for_each(|range| overlay.paint(range, false));
    overlay.into_spans().filter(|span| span.of).map(|span| span.range).collect()
}

/// `sorted`: ranges in order that do not overlap.
fn touches(change: &Change, sorted: &[Range<u64>]) -> bool {
    let first = sorted.partition_point(|range| range.end <= change.range.start);
    sorted.get(first).is_some_and(|range| range.start < change.range.end)
}

/// ESTALE if a range that the client has merged has changed since.
pub fn check_merged(view: &dyn KvRead, cx: &Context<'_>, inode: &Inode, op: &pb::CommitWriteOp) -> Ruling<()> {
    if op.merged.is_empty() {
        return Ok(());
    }
    let found = pb::OrderPoint { version: op.found_version, time: None, size: Some(op.found_size) };
    let guarded = without(ranges(&op.merged), ranges(&op.spared));
    let is_overtaken = changes_after(view, cx, inode, &found)?.iter().any(|change| touches(change, &guarded));
    if is_overtaken { Err(FsErrno::Stale.into()) } else { Ok(()) }
}

/// Checks that the session may commit the slices that earlier sessions have numbered, and returns those sessions.
///
/// A slice must be committed only once, but a copy of the client's machine may have done it. That would have changed
/// the file at the slice's place, or anywhere if the slice is appended. EXDEV then makes the client copy the slices.
pub fn take_over(view: &dyn KvRead, cx: &Context<'_>, inode: &Inode, op: &pb::CommitWriteOp) -> Ruling<BTreeSet<u64>> {
    let with_ids = op.slices.iter().filter(|slice| slice.slice_id != 0);
    let mut earlier: BTreeSet<u64> = with_ids.map(|slice| slice_id::session(slice.slice_id)).collect();
    earlier.remove(&cx.session);
    let Some(late) = op.late.filter(|_| !earlier.is_empty()) else { return Ok(BTreeSet::new()) };
    if cx.rehearses() {
        return Err(StoreError::Unknown(inode.ino).into());
    }
    let session = read::session(view, cx.session)?.ok_or(FsErrno::XDev)?;
    for id in &earlier {
        if !lapsed_slots::is_predecessor(view, *id, &session)? {
            return Err(FsErrno::XDev.into());
        }
    }
    let changes = changes_after(view, cx, inode, &pb::OrderPoint { time: None, ..late })?;
    let written = without(op.slices.iter().map(range_of), std::iter::empty());
    let may_be_committed = changes.iter().any(|change| op.appended_at.is_some() || touches(change, &written));
    if may_be_committed { Err(FsErrno::XDev.into()) } else { Ok(earlier) }
}

/// How a commit fits among the changes that came after its data.
pub struct Fit {
    /// The commit leaves these ranges of the file as they are.
    pub kept: Vec<Range<u64>>,
    /// The file gets at least this size, also if the last bytes of the commit give way to a hole.
    pub size_min: u64,
}

/// ESTALE if the history is too coarse to tell.
pub fn fit(view: &dyn KvRead, cx: &Context<'_>, inode: &Inode, op: &pb::CommitWriteOp) -> Ruling<Fit> {
    let mut kept: Vec<_> = ranges(&op.spared).collect();
    let Some(late) = &op.late else { return Ok(Fit { kept, size_min: 0 }) };
    let changes = changes_after(view, cx, inode, late)?;
    let (truncations, writes): (Vec<_>, Vec<_>) = changes.into_iter().partition(Change::is_truncation);
    if let Some(end) = op.appended_at {
        // Appended data moves behind all that others have written. It stays whole, or is cut off whole.
        let cuts = truncations.iter().filter(|change| change.range.start <= end);
        return match cuts.map(|change| change.precision).min() {
            None => Ok(Fit { kept, size_min: 0 }),
            Some(Precision::Coarse) => Err(FsErrno::Stale.into()),
            Some(_) => Ok(Fit { kept: Vec::from_iter(Some(0..u64::MAX)), size_min: 0 }),
        };
    }
    let exact = |changes: &[Change]| -> Vec<_> {
        changes.iter().filter(|change| change.precision != Precision::Coarse).map(|it| it.range.clone()).collect()
    };
    let written = without(op.slices.iter().map(range_of), ranges(&op.spared));
    let size_min = written.last().filter(|_| truncations.is_empty()).map_or(0, |last| last.end);
    kept.extend(exact(&truncations));
    kept.extend(exact(&writes));
    let laid = without(op.slices.iter().map(range_of), kept.iter().cloned());
    // In merged ranges, the client has given way to the other changes byte by byte.
    let unmerged = without(laid.iter().cloned(), ranges(&op.merged));
    let is_unknown = truncations.iter().any(|change| touches(change, &laid))
        || writes.iter().any(|change| touches(change, &unmerged));
    if is_unknown { Err(FsErrno::Stale.into()) } else { Ok(Fit { kept, size_min }) }
}

/// Sorts the ranges that a commit has `laid` into the file. Its merged ranges are pages of a mapping, in which the
/// program may have changed only some bytes.
pub fn written_by(op: &pb::CommitWriteOp, laid: &[pb::Piece]) -> Written {
    let exact = without(laid.iter().map(range_of), ranges(&op.merged));
    let coarse = without(laid.iter().map(range_of), exact.iter().cloned());
    Written { exact, coarse }
}

/// The visible parts of slices outside of the `kept` ranges. Parts of one object still follow each other.
pub fn parts_outside(slices: &[pb::Piece], kept: Vec<Range<u64>>, block_bytes: u32) -> Vec<pb::Piece> {
    let mut overlay = Overlay::default();
    for (index, slice) in slices.iter().enumerate() {
        overlay.paint(range_of(slice), Some(index));
    }
    kept.into_iter().for_each(|range| overlay.paint(range, None));
    let mut parts: Vec<_> = overlay.into_spans().filter_map(|span| Some((span.of?, span.range))).collect();
    parts.sort_by_key(|(index, _)| *index);
    let to_piece = |(index, range): (usize, Range<u64>)| {
        let (chunk, start) = slices::locate(range.start);
        let end = (range.end - u64::from(chunk) * u64::from(CHUNK_BYTES)) as u32;
        SlicePiece::from_wire(&slices[index]).part(start..end, block_bytes).into_wire(chunk)
    };
    parts.into_iter().map(to_piece).collect()
}

#[cfg(test)]
#[path = "give_way_test.rs"]
mod tests;
