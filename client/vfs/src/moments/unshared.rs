//! Pure: the ranges in which two files show different slices. A slice never changes, so all others have equal bytes.

use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb::Piece;
use std::ops::Range;

/// A range in which the file of the present may have other bytes than that of the past.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Unshared {
    pub range: Range<u64>,
    pub past_has_data: bool,
    pub present_has_data: bool,
}

fn range_of(piece: &Piece) -> Range<u64> {
    let start = u64::from(piece.chunk) * u64::from(CHUNK_BYTES) + u64::from(piece.chunk_offset);
    start..start + u64::from(piece.len)
}

/// The slice that a file shows at an offset, with the offset in that slice. None: a hole.
fn shown_at(pieces: &[Piece], offset: u64) -> Option<(u64, u64)> {
    let piece = pieces.get(pieces.partition_point(|piece| range_of(piece).end <= offset))?;
    let within = offset.checked_sub(range_of(piece).start)?;
    (piece.slice_id != 0).then_some((piece.slice_id, u64::from(piece.slice_offset) + within))
}

/// Both lists have the visible pieces of `window`, in order.
pub(crate) fn unshared(past: &[Piece], present: &[Piece], window: &Range<u64>) -> Vec<Unshared> {
    let ends = past.iter().chain(present).map(range_of).flat_map(|range| [range.start, range.end]);
    let mut bounds: Vec<u64> = ends.filter(|end| window.contains(end)).chain([window.start, window.end]).collect();
    bounds.sort_unstable();
    bounds.dedup();
    let mut found: Vec<Unshared> = Vec::new();
    for &[start, end] in bounds.array_windows() {
        let then = shown_at(past, start);
        let now = shown_at(present, start);
        if then == now {
            continue;
        }
        let next = Unshared { range: start..end, past_has_data: then.is_some(), present_has_data: now.is_some() };
        match found.last_mut() {
            Some(last) if last.is_continued_by(&next) => last.range.end = end,
            _ => found.push(next),
        }
    }
    found
}

impl Unshared {
    fn is_continued_by(&self, next: &Unshared) -> bool {
        self.range.end == next.range.start
            && self.past_has_data == next.past_has_data
            && self.present_has_data == next.present_has_data
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece(chunk_offset: u32, len: u32, slice_id: u64, slice_offset: u32) -> Piece {
        Piece { chunk_offset, len, slice_id, slice_offset, ..Piece::default() }
    }

    #[test]
    fn only_what_was_overwritten_punched_or_filled_is_unshared() {
        let past = [piece(0, 100, 1, 0), piece(200, 50, 2, 0)];
        let present =
            [piece(0, 10, 1, 0), piece(10, 5, 7, 0), piece(15, 5, 8, 0), piece(20, 70, 1, 20), piece(150, 10, 9, 0)];
        let found = unshared(&past, &present, &(0..220));
        let found: Vec<_> = found.into_iter().map(|it| (it.range, it.past_has_data, it.present_has_data)).collect();
        assert_eq!(
            found,
            [(10..20, true, true), (90..100, true, false), (150..160, false, true), (200..220, true, false)]
        );
    }

    #[test]
    fn the_same_slice_at_another_offset_is_unshared() {
        assert_eq!(unshared(&[piece(0, 10, 1, 0)], &[piece(0, 10, 1, 5)], &(0..10)).len(), 1);
    }
}
