//! Reference counts of slices.
//!
//! A piece (a SLICE record) shows a part of a slice in a chunk of a file. Most slices have one piece, and then no count
//! is stored. Copies add pieces, and SLICE_REFS counts them while there is more than one. A slice without any piece is
//! marked as deleted, once.
//!
//! The count is of pieces, and not of files. So whoever removes a piece lowers it, and no rule looks at other files.

use crate::store::inode_record::SlicePiece;
use crate::store::records::{Deleted, SliceRefs, Usage};
use crate::store::{KvRead, StoreError, keys, read, txn::Txn};
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::limits::{CHUNK_BYTES, INLINE_BYTES_MAX};
use holdfast_proto::pb;
use std::ops::ControlFlow;

/// The chunk of a byte, and the offset in it. File sizes are bounded so that a chunk index fits into u32.
pub fn locate(offset: u64) -> (u32, u32) {
    let chunk = u64::from(CHUNK_BYTES);
    ((offset / chunk) as u32, (offset % chunk) as u32)
}

/// First byte of the file after a piece.
pub fn end_of(slice: &pb::Piece) -> u64 {
    u64::from(slice.chunk) * u64::from(CHUNK_BYTES) + u64::from(slice.chunk_offset) + u64::from(slice.len)
}

/// Whether a piece lies within its chunk and within its slice. A hole has no slice, and an inline piece has its bytes.
pub(crate) fn is_within_bounds(slice: &pb::Piece) -> bool {
    let within = |offset: u32, end: u32| u64::from(offset) + u64::from(slice.len) <= u64::from(end);
    let within_slice = match (slice.slice_id == 0, slice.is_inline()) {
        (true, _) => slice.data.is_empty(),
        (_, true) => slice.data.len() == slice.len as usize && slice.len <= INLINE_BYTES_MAX,
        _ => slice.data.is_empty() && within(slice.slice_offset, slice.slice_len),
    };
    slice.len > 0 && within(slice.chunk_offset, CHUNK_BYTES) && within_slice
}

/// Counts one more piece of a slice that has one already. Holes, inline and imported pieces are not counted.
pub fn add_name(txn: &mut Txn<'_>, volume: u32, piece: &SlicePiece) -> Result<(), StoreError> {
    if !piece.has_objects() {
        return Ok(());
    }
    let slice_id = piece.slice_id;
    let refs = read::slice_refs(txn, volume, slice_id)?;
    txn.put(&keys::slice_refs(volume, slice_id), &SliceRefs(refs + 1));
    Ok(())
}

/// Counts one piece less, at this log index. After the last one, the slice's objects can be deleted.
pub fn drop_name(
    txn: &mut Txn<'_>,
    usage: &mut Usage,
    volume: u32,
    piece: &SlicePiece,
    index: u64,
) -> Result<(), StoreError> {
    if !piece.has_objects() {
        return Ok(());
    }
    let slice_id = piece.slice_id;
    let key = keys::slice_refs(volume, slice_id);
    match read::slice_refs(txn, volume, slice_id)? {
        refs if refs < 2 || bugs::planted(Bug::SharedFreed) => {
            txn.put(&keys::deleted(volume, slice_id), &Deleted { slice_len: piece.slice_len, index });
            usage.deleted_slices += 1;
        }
        2 => txn.delete(&key),
        more => txn.put(&key, &SliceRefs(more - 1)),
    }
    Ok(())
}

/// The first chunk from `from` to `last` in which the file has pieces.
pub(crate) fn next_chunk(
    view: &dyn KvRead,
    volume: u32,
    ino: u64,
    from: u32,
    last: u32,
) -> Result<Option<u32>, StoreError> {
    let mut found = None;
    let start = keys::chunk_slices(volume, ino, from);
    read::slices(view, &start, &keys::chunk_slices(volume, ino, last).end(), |slice| {
        found = Some(slice.chunk);
        ControlFlow::Break(())
    })?;
    Ok(found)
}
