//! Pure: which pieces a pack can join. Clients lay the new slice out by these rules, and nodes read it by them.

use crate::limits::PACKED_HOLE_BYTES_MAX;
use crate::{SETTLED, pb};

/// Settled pieces of one chunk. Only those are stored by where they end.
pub fn are_neighbours(a: &pb::PieceKey, b: &pb::PieceKey) -> bool {
    (a.ino, a.chunk) == (b.ino, b.chunk) && a.order & b.order & SETTLED != 0
}

/// The length of the hole between two pieces, if a pack may fill it with zeros. Otherwise 0.
pub fn small_hole(before: &pb::FilePiece, next: &pb::FilePiece) -> u32 {
    let hole = || {
        let is_near = are_neighbours(before.key.as_ref()?, next.key.as_ref()?);
        let before = before.slice.as_ref().filter(|_| is_near)?;
        let end = before.chunk_offset.checked_add(before.len)?;
        next.slice.as_ref()?.chunk_offset.checked_sub(end)
    };
    hole().filter(|len| *len <= PACKED_HOLE_BYTES_MAX).unwrap_or(0)
}
