//! Copy file range: adds pieces to one file that show slices of another. No data moves, and holes stay holes. The reply
//! says how many bytes are done; those are copied whole.

use crate::apply::attributes::{flags, inode};
use crate::apply::changes;
use crate::apply::context::{Context, Ruling, Stop};
use crate::apply::data::chunk::{Chunk, Limit};
use crate::apply::data::write_history::{self, Write};
use crate::apply::data::{slices, truncate};
use crate::apply::quotas::quota;
use crate::store::inode_record::SlicePiece;
use crate::store::records::Usage;
use crate::store::{KvRead, StoreError, keys, read, txn::Txn};
use holdfast_proto::limits::{CHUNK_BYTES, COPY_BYTES_MAX, FILE_BYTES_MAX, INLINE_VOLUME_BYTES_MAX, REQUEST_BYTES_MAX};
use holdfast_proto::{FsErrno, pb};
use std::ops::Range;

/// A range in one chunk of the target, and its new pieces.
struct Part {
    chunk: u32,
    range: Range<u32>,
    pieces: Vec<SlicePiece>,
}

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::CopyFileRangeOp) -> Ruling<pb::RangeReply> {
    let source = inode::regular(inode::load_to_read(txn, cx, op.ino_in)?)?;
    let mut target = inode::load_file(txn, cx, op.ino_out)?;
    inode::check_version(cx, &target, op.expected_version)?;
    let len = op.len.min(source.size.saturating_sub(op.offset_in));
    if len == 0 {
        return Ok(pb::RangeReply { attr: Some(target.to_attr()), done: 0 });
    }
    check_ranges(op, len)?;
    flags::check_writes(&target, op.offset_out)?;
    truncate::check_grows(txn, cx, &target, op.offset_out + len)?;
    let mut usage = read::usage(txn, cx.volume)?;
    quota::check_size(txn, cx, &usage, &target, op.offset_out + len)?;
    let chunk_of = |ino| Chunk { volume: cx.volume, ino, number: 0, block_bytes: usage.block_bytes };
    let (source, laid_on) = (chunk_of(op.ino_in), chunk_of(op.ino_out));
    let (parts, done) = plan(txn, source, op, len.min(COPY_BYTES_MAX), cx.rules.commit_slices_max)?;
    let copies_inline = parts.iter().flat_map(|part| &part.pieces).any(SlicePiece::is_inline);
    if copies_inline && usage.inline_bytes > INLINE_VOLUME_BYTES_MAX && !cx.is_answered() {
        // The client tries again. Meanwhile inline data moves into the object store.
        return Err(Stop::Failed(pb::FailureCode::Unavailable));
    }
    // Each piece may follow a hole, and another hole may follow the last one.
    cx.orders.require(parts.iter().map(|part| 2 * part.pieces.len() + 1).sum())?;

    let before = usage;
    let new_size = target.size.max(op.offset_out + done);
    quota::count_size(txn, cx, &mut usage, &target, new_size)?;
    // Before old pieces are dropped, so that no slice is without a piece in between.
    for piece in parts.iter().flat_map(|part| &part.pieces) {
        slices::add_name(txn, cx.volume, piece)?;
    }
    for part in parts {
        lay(txn, cx, &mut usage, Chunk { number: part.chunk, ..laid_on }, part)?;
    }
    let version = cx.version_after(target.data_version);
    let copied = op.offset_out..op.offset_out + done;
    write_history::record(txn, cx, &target, version, Write::Ranges(Some(copied).into()))?;
    target.size = new_size;
    target.data_version = version;
    inode::note_write(txn, cx, &mut target, !cx.is_root())?;
    inode::save(txn, cx, &target);
    changes::of_inode(txn, cx.volume, pb::ChangeKind::Written, &target)?;
    if usage != before {
        txn.put(&keys::usage(cx.volume), &usage);
    }
    Ok(pb::RangeReply { attr: Some(target.to_attr()), done })
}

/// EFBIG beyond the largest file, EINVAL where a file would be copied onto itself.
fn check_ranges(op: &pb::CopyFileRangeOp, len: u64) -> Ruling<()> {
    let end_out = op.offset_out.checked_add(len).filter(|end| *end <= FILE_BYTES_MAX).ok_or(FsErrno::FBig)?;
    let overlaps = op.offset_in < end_out && op.offset_out < op.offset_in + len;
    if op.ino_in == op.ino_out && overlaps { Err(FsErrno::Inval.into()) } else { Ok(()) }
}

/// Limits what one operation writes: as much as one commit.
struct Budget {
    pieces_max: usize,
    pieces: usize,
    bytes: usize,
}

impl Budget {
    /// False if the piece exceeds the budget. The first one never does.
    fn take(&mut self, piece: &SlicePiece) -> bool {
        self.pieces += 1;
        self.bytes += 64 + 4 * piece.block_crc32c.len() + piece.carried_bytes();
        self.pieces == 1 || (self.pieces <= self.pieces_max && self.bytes <= REQUEST_BYTES_MAX)
    }
}

/// Splits the copy into parts, each within one chunk of either file. Returns them with their bytes: all of `len`, or
/// what fits the budget.
fn plan(
    view: &dyn KvRead,
    source: Chunk,
    op: &pb::CopyFileRangeOp,
    len: u64,
    pieces_max: usize,
) -> Result<(Vec<Part>, u64), StoreError> {
    let mut parts = Vec::new();
    let mut budget = Budget { pieces_max, pieces: 0, bytes: 0 };
    let (mut done, mut full) = (0, false);
    while done < len && !full {
        let (number, from) = slices::locate(op.offset_in + done);
        let (chunk, to) = slices::locate(op.offset_out + done);
        let part_len = (len - done).min(u64::from((CHUNK_BYTES - from).min(CHUNK_BYTES - to))) as u32;
        let seen = Chunk { number, ..source }.seen(view, from..from + part_len, Limit::pieces(pieces_max))?;
        let mut part = Part { chunk, range: to..to + (seen.reached - from), pieces: Vec::new() };
        for mut piece in seen.pieces {
            piece.chunk_offset = to + (piece.chunk_offset - from);
            if !budget.take(&piece) {
                part.range.end = piece.chunk_offset;
                full = true;
                break;
            }
            part.pieces.push(piece);
        }
        done += u64::from(part.range.end - part.range.start);
        if !part.range.is_empty() {
            parts.push(part);
        }
    }
    Ok((parts, done))
}

/// Replaces a range of the target by a part: its pieces, and holes between them.
fn lay(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    usage: &mut Usage,
    target: Chunk,
    part: Part,
) -> Result<(), StoreError> {
    let mut at = part.range.start;
    for piece in part.pieces {
        if piece.chunk_offset > at {
            target.lay(txn, cx, usage, SlicePiece::hole(at, piece.chunk_offset - at))?;
        }
        at = piece.chunk_offset + piece.len;
        target.lay(txn, cx, usage, piece)?;
    }
    if at < part.range.end {
        target.lay(txn, cx, usage, SlicePiece::hole(at, part.range.end - at))?;
    }
    Ok(())
}

#[cfg(test)]
#[path = "copy_file_range_test.rs"]
mod tests;
