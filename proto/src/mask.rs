//! Pure: the pieces that a token gets in place of the real ones. A masked piece has no checksum and no real origin, and
//! each of its blocks is shown by the file as a whole. So a mount reads it like an imported piece, through its proxy.

use crate::limits::CHUNK_BYTES;
use crate::{pb, slice_id};
use siphasher::sip::SipHasher;
use std::fmt;
use std::ops::Range;

/// `Origin.source` of all masked pieces.
const SOURCE: u64 = 1;
const KEY_PREFIX: &str = "shown/";

/// A slice at one place in one file. Its text is the key in the origin of a masked piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    pub ino: u64,
    /// Where in the file the first byte of the slice would be. It wraps around below 0.
    pub start: u64,
    pub slice_id: u64,
}

impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{KEY_PREFIX}{}/{}/{}", self.ino, self.start, self.slice_id)
    }
}

fn range_in_file(piece: &pb::Piece) -> Range<u64> {
    let start = u64::from(piece.chunk) * u64::from(CHUNK_BYTES) + u64::from(piece.chunk_offset);
    start..start + u64::from(piece.len)
}

impl Placement {
    fn of(ino: u64, piece: &pb::Piece) -> Placement {
        let start = range_in_file(piece).start.wrapping_sub(piece.slice_offset.into());
        Placement { ino, start, slice_id: piece.slice_id }
    }

    pub fn parse(key: &str) -> Option<Placement> {
        let mut numbers = key.strip_prefix(KEY_PREFIX)?.split('/').map(|number| number.parse().ok());
        let placement = Placement { ino: numbers.next()??, start: numbers.next()??, slice_id: numbers.next()?? };
        numbers.next().is_none().then_some(placement)
    }

    /// Where a range of the slice lies in the file. None: it is empty, or lies outside of any file.
    pub fn in_file(&self, in_slice: &Range<u64>) -> Option<Range<u64>> {
        let start = self.start.wrapping_add(in_slice.start);
        let len = in_slice.end.checked_sub(in_slice.start).filter(|len| *len > 0)?;
        Some(start..start.checked_add(len)?)
    }

    /// Those of a file's pieces, which are in order, that show this placement in all of a range of the file.
    pub fn shown_by(&self, pieces: &[pb::Piece], range: &Range<u64>) -> Option<Vec<pb::Piece>> {
        let first = pieces.partition_point(|piece| range_in_file(piece).end <= range.start);
        let mut reached = range.start;
        for (count, piece) in (1..).zip(&pieces[first..]) {
            let shown = range_in_file(piece);
            if shown.start > reached || Placement::of(self.ino, piece) != *self {
                return None;
            }
            reached = shown.end;
            if reached >= range.end {
                return Some(pieces[first..first + count].to_vec());
            }
        }
        None
    }

    /// The id under which a mount caches a window of the slice. No session has such a number.
    fn id_of(&self, window: &Range<u32>) -> u64 {
        let fields = [self.ino, self.start, self.slice_id, window.start.into(), window.end.into()];
        let hash = SipHasher::new().hash(fields.map(u64::to_le_bytes).as_flattened());
        (1 << 63 | hash >> 2) & !(slice_id::ENCODED | slice_id::STAGED)
    }

    /// The piece for the bytes `shown` of a real one, as a part of a slice that consists of the bytes `window`.
    fn part(&self, real: &pb::Piece, shown: Range<u32>, window: &Range<u32>) -> pb::Piece {
        let origin = pb::Origin {
            source: SOURCE,
            key: self.to_string().into(),
            version: "1".to_owned(),
            size: real.slice_len.into(),
            offset: window.start.into(),
        };
        pb::Piece {
            chunk: real.chunk,
            chunk_offset: real.chunk_offset + (shown.start - real.slice_offset),
            len: shown.end - shown.start,
            slice_id: self.id_of(window),
            slice_offset: shown.start - window.start,
            slice_len: window.end - window.start,
            origin: Some(origin.into()),
            ..Default::default()
        }
    }
}

/// Masks the pieces of a file for a session. Holes, inline pieces and the session's own slices hide nothing from it.
pub fn pieces(real: Vec<pb::Piece>, ino: u64, session: u64, block_bytes: u32) -> Vec<pb::Piece> {
    let mut masked = Vec::with_capacity(real.len());
    for piece in real {
        if piece.slice_len == 0 || slice_id::session(piece.slice_id) == session {
            masked.push(piece);
            continue;
        }
        let placement = Placement::of(ino, &piece);
        let (start, end) = (piece.slice_offset, piece.slice_offset + piece.len);
        let whole_start = start.next_multiple_of(block_bytes);
        let whole_end = if end == piece.slice_len { end } else { end - end % block_bytes };
        let alone = |shown: Range<u32>| (!shown.is_empty()).then(|| placement.part(&piece, shown.clone(), &shown));
        if whole_start >= whole_end {
            masked.extend(alone(start..end));
            continue;
        }
        // Whole blocks keep their id and their borders, wherever a query cuts the piece.
        masked.extend(alone(start..whole_start));
        masked.push(placement.part(&piece, whole_start..whole_end, &(0..piece.slice_len)));
        masked.extend(alone(whole_end..end));
    }
    masked
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checksums::blocks_of;

    const BLOCK: u32 = 4;
    const INO: u64 = 5;

    fn piece(chunk_offset: u32, slice_offset: u32, len: u32, slice_len: u32) -> pb::Piece {
        let slice_id = slice_id::new(7, 1);
        pb::Piece { chunk_offset, len, slice_id, slice_offset, slice_len, block_crc32c: vec![9], ..Default::default() }
    }

    #[test]
    fn each_block_of_a_masked_piece_is_shown_and_together_they_are_the_real_piece() {
        let shapes = (1..14).flat_map(|size| (0..size).flat_map(move |at| (1..=size - at).map(move |n| (at, n, size))));
        for (slice_offset, len, slice_len) in shapes {
            let real = [piece(3, slice_offset, len, slice_len)];
            let mut reached = range_in_file(&real[0]).start;
            for part in pieces(real.to_vec(), INO, 8, BLOCK) {
                assert!(part.block_crc32c.is_empty() && part.is_checked(BLOCK), "{part:?}");
                let origin = part.origin.as_ref().expect("an origin");
                let placement = Placement::parse(str::from_utf8(&origin.key).expect("text")).expect("parses");
                for block in blocks_of(part.slice_offset, part.len, BLOCK) {
                    let [from, to] = [block, block + 1].map(|at| u64::from((at * BLOCK).min(part.slice_len)));
                    let range = placement.in_file(&(origin.offset + from..origin.offset + to)).expect("a range");
                    assert_eq!(range.start, reached);
                    assert!(placement.shown_by(&real, &range).is_some(), "{real:?} {part:?}");
                    reached = range.end;
                }
                assert_eq!(range_in_file(&part).end, reached);
            }
            assert_eq!(reached, range_in_file(&real[0]).end);
        }
    }

    #[test]
    fn a_placement_is_shown_only_where_the_file_has_that_part_of_that_slice() {
        let other = pb::Piece { slice_id: slice_id::new(7, 2), ..piece(30, 30, 5, 99) };
        let file = [piece(10, 10, 5, 99), piece(15, 15, 5, 99), piece(25, 25, 5, 99), other, piece(35, 50, 5, 99)];
        let placement = Placement::of(INO, &file[0]);
        assert_eq!(placement.shown_by(&file, &(12..20)).map(|found| found.len()), Some(2));
        for hidden in [9..12, 12..21, 19..26, 29..31, 35..36, 40..41] {
            assert_eq!(placement.shown_by(&file, &hidden), None, "{hidden:?}");
        }
    }
}
