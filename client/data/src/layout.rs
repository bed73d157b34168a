//! Pure: which chunk a byte of a file is in, and where in it.

use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb;
use std::ops::Range;

/// A run of bytes inside one chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkPart {
    pub chunk: u32,
    /// Offset in the chunk, bytes.
    pub offset: u32,
    pub len: u32,
    /// Offset in the whole request, bytes.
    pub at: usize,
}

/// First byte of a chunk in the file.
pub fn chunk_start(chunk: u32) -> u64 {
    u64::from(chunk) * u64::from(CHUNK_BYTES)
}

/// Splits [offset, offset + len) at chunk borders, into parts of `part_max` bytes at most. The end must not exceed
/// FILE_BYTES_MAX.
pub fn split(offset: u64, len: usize, part_max: u32) -> impl Iterator<Item = ChunkPart> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let left = len.checked_sub(at).filter(|left| *left > 0)?;
        let position = offset + at as u64;
        let in_chunk = (position % u64::from(CHUNK_BYTES)) as u32;
        let part_len = (left as u64).min(u64::from(CHUNK_BYTES - in_chunk)).min(u64::from(part_max)) as u32;
        let part = ChunkPart { chunk: chunk_of(position), offset: in_chunk, len: part_len, at };
        at += part_len as usize;
        Some(part)
    })
}

pub fn chunk_of(position: u64) -> u32 {
    (position / u64::from(CHUNK_BYTES)) as u32
}

/// The bytes of the file that a piece of a slice shows.
pub fn range_of(slice: &pb::Piece) -> Range<u64> {
    let start = chunk_start(slice.chunk) + u64::from(slice.chunk_offset);
    start..start + u64::from(slice.len)
}

/// The smallest range that has both. An empty `a` counts as none.
pub fn hull(a: &Range<u64>, b: &Range<u64>) -> Range<u64> {
    if a.is_empty() { b.clone() } else { a.start.min(b.start)..a.end.max(b.end) }
}

/// The common part of two ranges.
pub fn overlap(a: &Range<u64>, b: &Range<u64>) -> Option<Range<u64>> {
    let both = a.start.max(b.start)..a.end.min(b.end);
    (both.start < both.end).then_some(both)
}

pub(super) fn len_of(piece: &pb::FilePiece) -> u32 {
    piece.slice.as_ref().map_or(0, |slice| slice.len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_over_a_chunk_border_is_split_there() {
        let parts: Vec<ChunkPart> = split(u64::from(CHUNK_BYTES) - 10, 30, u32::MAX).collect();
        assert_eq!(
            parts,
            [
                ChunkPart { chunk: 0, offset: CHUNK_BYTES - 10, len: 10, at: 0 },
                ChunkPart { chunk: 1, offset: 0, len: 20, at: 10 },
            ]
        );
    }

    #[test]
    fn no_part_is_longer_than_asked() {
        let lens: Vec<u32> = split(5, 25, 10).map(|part| part.len).collect();
        assert_eq!(lens, [10, 10, 5]);
        assert_eq!(split(5, 0, 10).count(), 0);
    }
}
