//! Pack: replaces pieces of files by parts of one new slice in the object store, which a client has filled with their
//! bytes: inline data, or what random writes have left in many small pieces. The data of the files stays the same, so
//! their versions and times do, too.
//!
//! A piece is replaced only if it is the one that the client has read: same place, same part of the same slice. The
//! bytes of a slice never change.
//!
//! Pieces of clones that follow each other may share their bytes in the new slice, as they did in the old one.
//!
//! The new slice may have zeros for the small holes between its pieces. Those are filled only if they are still holes.

use crate::apply::context::{Context, Ruling};
use crate::apply::data::{pieces, slices};
use crate::store::inode_record::SlicePiece;
use crate::store::keys;
use crate::store::records::{Deleted, SliceRefs, Usage};
use crate::store::{read, txn::Txn};
use bytes::Bytes;
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::features::Feature;
use holdfast_proto::limits::{CHUNK_BYTES, PACK_PIECES_MAX};
use holdfast_proto::packing::{are_neighbours, small_hole};
use holdfast_proto::{FsErrno, pb, slice_id};
use std::ops::ControlFlow;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::PackOp) -> Ruling<pb::Empty> {
    let new = SlicePiece::from_wire(op.slice.as_ref().ok_or(FsErrno::Inval)?);
    let new = SlicePiece { chunk_offset: 0, slice_offset: 0, len: new.slice_len, ..new };
    let mut usage = read::usage(txn, cx.volume)?;
    let moves: Option<Vec<_>> = op.pieces.iter().map(|moved| Some((moved.key?, moved.slice.as_ref()?))).collect();
    let moves = moves.filter(|moves| is_sound(cx, &usage, &new, moves)).ok_or(FsErrno::Inval)?;
    let offsets = offsets(&moves, false, &new)
        .or_else(|| offsets(&moves, cx.supports(Feature::Imports), &new))
        .or_else(|| offsets_with_holes(&op.pieces, &new).filter(|_| cx.supports(Feature::PackedHoles)))
        .ok_or(FsErrno::Inval)?;

    let (mut names, mut last) = (0, None::<(pb::PieceKey, SlicePiece)>);
    for ((at, seen), slice_offset) in moves.into_iter().zip(offsets) {
        let key = keys::slice(cx.volume, at.ino, at.chunk, at.order);
        if let Some(found) = read::slice(txn, &key)?.filter(|found| is_same(found, seen)) {
            let part = new.part(slice_offset..slice_offset + found.len, usage.block_bytes);
            let mut packed = SlicePiece { chunk_offset: found.chunk_offset, ..part };
            pieces::remove(txn, &mut usage, &key, &found);
            slices::drop_name(txn, &mut usage, cx.volume, &found, cx.log_index)?;
            if let Some((before, piece)) = last.as_ref().filter(|_| cx.supports(Feature::PackedHoles))
                && let Some(filled) = with_hole_before(&packed, piece, &new, usage.block_bytes)
                && are_neighbours(before, &at)
                && !has_pieces_between(txn, cx.volume, before, &at)?
            {
                packed = filled;
            }
            match last.take().filter(|(before, piece)| are_neighbours(before, &at) && piece.goes_on_as(&packed)) {
                Some((before, piece)) => {
                    let key = keys::slice(cx.volume, before.ino, before.chunk, before.order);
                    pieces::remove(txn, &mut usage, &key, &piece);
                    packed = piece.joined(&packed, usage.block_bytes);
                }
                None => names += 1,
            }
            pieces::put(txn, &mut usage, &key, &packed);
            last = Some((at, packed));
        } else if cx.supports(Feature::PackedHoles) {
            // The new slice has the old bytes of this piece, so it must not fill what is a hole here now.
            last = None;
        }
    }
    match names {
        0 => {
            let deleted = Deleted { slice_len: new.slice_len, index: cx.log_index };
            txn.put(&keys::deleted(cx.volume, new.slice_id), &deleted);
            usage.deleted_slices += 1;
        }
        1 => {}
        _ => txn.put(&keys::slice_refs(cx.volume, new.slice_id), &SliceRefs(names)),
    }
    txn.put(&keys::usage(cx.volume), &usage);
    Ok(pb::Empty {})
}

/// Where each piece has its bytes in the new slice. None: the slice does not have exactly their bytes.
fn offsets(moves: &[(pb::PieceKey, &pb::Piece)], twins_share: bool, new: &SlicePiece) -> Option<Vec<u32>> {
    let shown = |piece: &pb::Piece| (piece.slice_id, piece.slice_offset, piece.len);
    let (mut offsets, mut end) = (Vec::with_capacity(moves.len()), 0_u32);
    for twins in moves.chunk_by(|(_, a), (_, b)| twins_share && shown(a) == shown(b)) {
        offsets.extend(twins.iter().map(|_| end));
        end = end.checked_add(twins[0].1.len)?;
    }
    (end == new.slice_len).then_some(offsets)
}

/// As `offsets`, for a slice that has zeros in place of the small holes between its pieces.
fn offsets_with_holes(moved: &[pb::FilePiece], new: &SlicePiece) -> Option<Vec<u32>> {
    let mut offsets = Vec::with_capacity(moved.len());
    let mut end = 0_u32;
    let mut before = None;
    for piece in moved {
        let start = end.checked_add(before.map_or(0, |before| small_hole(before, piece)))?;
        offsets.push(start);
        end = start.checked_add(piece.slice.as_ref()?.len)?;
        before = Some(piece);
    }
    (end == new.slice_len).then_some(offsets)
}

/// `packed`, extended to the end of `before`. None: the new slice does not have the bytes between them.
fn with_hole_before(
    packed: &SlicePiece,
    before: &SlicePiece,
    new: &SlicePiece,
    block_bytes: u32,
) -> Option<SlicePiece> {
    let chunk_offset = before.chunk_offset.checked_add(before.len)?;
    let hole_len = packed.chunk_offset.checked_sub(chunk_offset).filter(|len| *len > 0)?;
    let start = before.slice_offset + before.len;
    let is_in_slice = packed.slice_offset.checked_sub(start) == Some(hole_len);
    is_in_slice.then(|| SlicePiece { chunk_offset, ..new.part(start..packed.slice_offset + packed.len, block_bytes) })
}

/// Whether the file has a settled piece behind `before` and ahead of `next`.
fn has_pieces_between(txn: &Txn<'_>, volume: u32, before: &pb::PieceKey, next: &pb::PieceKey) -> Ruling<bool> {
    if before.order >= next.order {
        return Ok(true);
    }
    let start = keys::slice(volume, before.ino, before.chunk, before.order + 1);
    let end = keys::slice(volume, next.ino, next.chunk, next.order);
    let mut is_found = false;
    read::slices(txn, &start, &end, |_| {
        is_found = true;
        ControlFlow::Break(())
    })?;
    Ok(is_found)
}

/// Whether the new slice is one of this session, with its checksums.
fn is_sound(cx: &Context<'_>, usage: &Usage, new: &SlicePiece, moves: &[(pb::PieceKey, &pb::Piece)]) -> bool {
    slice_id::session(new.slice_id) == cx.session
        && (1..=CHUNK_BYTES).contains(&new.slice_len)
        && new.block_crc32c.len() == new.slice_len.div_ceil(usage.block_bytes.max(1)) as usize
        && new.data == Bytes::new()
        && moves.len() <= PACK_PIECES_MAX
}

fn is_same(found: &SlicePiece, seen: &pb::Piece) -> bool {
    if bugs::planted(Bug::BlindPack) {
        return (found.chunk_offset, found.len) == (seen.chunk_offset, seen.len);
    }
    let part = |piece: &SlicePiece| (piece.slice_id, piece.slice_offset, piece.chunk_offset, piece.len);
    found.slice_id != 0 && part(found) == (seen.slice_id, seen.slice_offset, seen.chunk_offset, seen.len)
}

#[cfg(test)]
#[path = "pack_test.rs"]
mod tests;
