//! Turns the pieces of a chunk, of which later ones hide earlier ones, into pieces that do not overlap. Also
//! counts the pieces of each slice, because metad needs the count of slices with several.

use crate::spill::Spill;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::overlay::Overlay;
use holdfast_proto::pb::{self, dump_record::Record};

pub struct Pieces {
    block_bytes: u32,
    /// Inode and chunk of `layers`.
    at: (u64, u32),
    /// Pieces with their order. Slice 0 is a hole.
    layers: Vec<(u64, pb::Piece)>,
    /// The slice of each visible piece that has objects.
    slices: Spill<[u64; 1]>,
}

/// Whether a piece is within its chunk and its slice. metad refuses others.
pub fn is_sound(piece: &pb::Piece) -> bool {
    let within = |offset: u32, end: u32| offset.checked_add(piece.len).is_some_and(|last| last <= end);
    let within_slice = match (piece.slice_id, piece.data.is_empty()) {
        (0, _) => true,
        (_, true) => within(piece.slice_offset, piece.slice_len),
        (_, false) => piece.slice_len == 0 && piece.data.len() == piece.len as usize,
    };
    within(piece.chunk_offset, CHUNK_BYTES) && within_slice
}

impl Pieces {
    pub fn new(block_bytes: u32) -> Pieces {
        Pieces { block_bytes, at: (0, 0), layers: Vec::new(), slices: Spill::default() }
    }

    /// Takes a piece of an inode. Pieces of one chunk must follow each other. Returns the records of the chunk before.
    pub fn add(&mut self, ino: u64, order: u64, slice: pb::Piece) -> Result<Vec<Record>, ClientError> {
        let done = if self.at == (ino, slice.chunk) { Ok(Vec::new()) } else { self.flush() };
        self.at = (ino, slice.chunk);
        self.layers.push((order, slice));
        done
    }

    /// The records of the last chunk.
    pub fn flush(&mut self) -> Result<Vec<Record>, ClientError> {
        let layers = std::mem::take(&mut self.layers);
        let key = Some(pb::PieceKey { ino: self.at.0, chunk: self.at.1, order: 0 });
        let visible = self.visible(layers);
        visible.iter().filter(|slice| slice.has_objects()).try_for_each(|slice| self.slices.push([slice.slice_id]))?;
        Ok(visible.into_iter().map(|slice| Record::Piece(pb::FilePiece { key, slice: Some(slice) })).collect())
    }

    fn visible(&self, mut layers: Vec<(u64, pb::Piece)>) -> Vec<pb::Piece> {
        if matches!(&layers[..], [(_, only)] if only.slice_id != 0 && only.len > 0 && only.data.is_empty()) {
            return Vec::from_iter(layers.pop().map(|(_, only)| only));
        }
        layers.sort_by_key(|(order, _)| *order);
        let mut overlay = Overlay::default();
        for (index, (_, slice)) in layers.iter().enumerate() {
            let start = u64::from(slice.chunk_offset);
            overlay.paint(start..start + u64::from(slice.len), index);
        }
        let mut visible: Vec<pb::Piece> = Vec::new();
        for span in overlay.into_spans() {
            let of = &layers[span.of].1;
            if of.slice_id == 0 {
                continue;
            }
            let slice_offset = of.slice_offset + span.skip as u32;
            let (chunk_offset, len) = (span.range.start as u32, (span.range.end - span.range.start) as u32);
            let skip = span.skip as usize;
            let data = if of.is_inline() { of.data.slice(skip..skip + len as usize) } else { Bytes::new() };
            let piece = pb::Piece { chunk_offset, len, slice_offset, data, ..of.clone() };
            match visible.last_mut().filter(|last| self.continues(last, &piece)) {
                Some(last) => {
                    last.len += piece.len;
                    last.block_crc32c.extend(piece.block_crc32c);
                }
                None => visible.push(piece),
            }
        }
        visible
    }

    /// Whether `next` is the following block of the same slice.
    fn continues(&self, last: &pb::Piece, next: &pb::Piece) -> bool {
        !last.is_inline()
            && last.slice_id == next.slice_id
            && last.chunk_offset + last.len == next.chunk_offset
            && last.slice_offset + last.len == next.slice_offset
            && next.slice_offset.is_multiple_of(self.block_bytes)
    }

    /// Gives `send` the count of each slice with several pieces.
    pub fn shared(self, mut send: impl FnMut(Record) -> Result<(), ClientError>) -> Result<(), ClientError> {
        let mut slices = self.slices.sorted()?;
        while let Some([slice_id]) = slices.pop()? {
            let mut pieces = 1;
            while slices.pop_if(|[other]| *other == slice_id)?.is_some() {
                pieces += 1;
            }
            if pieces > 1 {
                send(Record::Shared(pb::DumpShared { slice_id, pieces }))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: u64 = 5 << 32;

    fn slice(slice_id: u64, chunk_offset: u32, len: u32, slice_offset: u32) -> pb::Piece {
        let block_crc32c = if slice_id < OWN { Vec::new() } else { vec![slice_offset / 10] };
        pb::Piece {
            chunk: 0,
            chunk_offset,
            len,
            slice_id,
            slice_offset,
            slice_len: 100,
            block_crc32c,
            data: Bytes::new(),
            origin: None,
        }
    }

    fn told(records: Result<Vec<Record>, ClientError>) -> Vec<(u64, u32, u32, usize)> {
        let piece = |record| match record {
            Record::Piece(piece) => piece.slice.expect("a slice"),
            other => unreachable!("{other:?}"),
        };
        let pieces = records.expect("sorts").into_iter().map(piece);
        pieces.map(|slice| (slice.slice_id, slice.chunk_offset, slice.len, slice.block_crc32c.len())).collect()
    }

    fn shared(pieces: Pieces) -> Vec<(u64, u64)> {
        let count = |record| match record {
            Record::Shared(shared) => (shared.slice_id, shared.pieces),
            other => unreachable!("{other:?}"),
        };
        let mut found = Vec::new();
        let keep = |record| {
            found.push(count(record));
            Ok(())
        };
        pieces.shared(keep).expect("sorts");
        found
    }

    #[test]
    fn blocks_of_a_slice_become_one_piece_and_hidden_ones_go() {
        let mut pieces = Pieces::new(10);
        // A dump has waiting pieces before the settled ones that they hide.
        pieces.add(2, 77, slice(OWN + 1, 12, 3, 0)).expect("takes it");
        pieces.add(2, 78, slice(0, 30, 10, 0)).expect("takes it");
        (0..4).for_each(|block| drop(pieces.add(2, 0, slice(OWN, block * 10, 10, block * 10))));
        let done = told(pieces.add(3, 0, slice(OWN + 2, 0, 5, 0)));
        assert_eq!(done, [(OWN, 0, 12, 2), (OWN + 1, 12, 3, 1), (OWN, 15, 15, 2)]);
        assert_eq!(told(pieces.flush()), [(OWN + 2, 0, 5, 1)]);
        assert_eq!(shared(pieces), [(OWN, 2)]);
    }

    #[test]
    fn shared_slices_are_counted() {
        let mut pieces = Pieces::new(10);
        for ino in 2..5 {
            pieces.add(ino, 0, slice(OWN, 0, 10, 0)).expect("takes it");
            pieces.add(ino, 0, slice(7, 10, 10, 0)).expect("takes it");
        }
        pieces.add(9, 0, slice(OWN + 1, 0, 10, 0)).expect("takes it");
        pieces.add(9, 0, slice(70_000, 10, 10, 0)).expect("takes it");
        pieces.flush().expect("sorts");
        assert_eq!(shared(pieces), [(7, 3), (OWN, 3)]);
    }
}
