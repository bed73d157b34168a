//! Pure: turns the pieces of a chunk, of which later ones hide earlier ones, into pieces that do not overlap. Also
//! counts the pieces of each slice, because metad needs the count of slices with several.

use crate::bits::Bits;
use bytes::Bytes;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::overlay::Overlay;
use holdfast_proto::pb::{self, dump_record::Record};
use holdfast_proto::slice_id;
use std::collections::{BTreeMap, HashMap};

#[derive(Debug)]
pub struct Pieces {
    block_bytes: u32,
    /// Inode and chunk of `layers`.
    at: (u64, u32),
    /// Pieces with their order. Slice 0 is a hole.
    layers: Vec<(u64, pb::Piece)>,
    shares: Shares,
}

/// How many pieces slices have. Only slices that may have several are counted, so memory does not grow with a volume.
#[derive(Debug, Default)]
struct Shares {
    counts: HashMap<u64, u64>,
    /// The slices of JuiceFS that have a piece. JuiceFS numbers its slices from 1, and does not say which are shared.
    seen: Bits,
}

impl Shares {
    fn count(&mut self, id: u64) {
        if let Some(count) = self.counts.get_mut(&id) {
            *count += 1;
        } else if slice_id::is_foreign(id) && !self.seen.insert(id) {
            self.counts.insert(id, 2);
        }
    }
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
        Pieces { block_bytes, at: (0, 0), layers: Vec::new(), shares: Shares::default() }
    }

    /// The slice has pieces in several chunks.
    pub fn is_shared(&mut self, slice_id: u64) {
        self.shares.counts.entry(slice_id).or_default();
    }

    /// Takes a piece of an inode. Pieces of one chunk must follow each other. Returns the records of the chunk before.
    pub fn add(&mut self, ino: u64, order: u64, slice: pb::Piece) -> Vec<Record> {
        let done = if self.at == (ino, slice.chunk) { Vec::new() } else { self.flush() };
        self.at = (ino, slice.chunk);
        self.layers.push((order, slice));
        done
    }

    /// The records of the last chunk.
    pub fn flush(&mut self) -> Vec<Record> {
        let mut layers = std::mem::take(&mut self.layers);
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
        self.count(&visible);
        let key = pb::PieceKey { ino: self.at.0, chunk: self.at.1, order: 0 };
        let record = |slice| Record::Piece(pb::FilePiece { key: Some(key), slice: Some(slice) });
        visible.into_iter().map(record).collect()
    }

    /// Whether `next` is the following block of the same slice.
    fn continues(&self, last: &pb::Piece, next: &pb::Piece) -> bool {
        !last.is_inline()
            && last.slice_id == next.slice_id
            && last.chunk_offset + last.len == next.chunk_offset
            && last.slice_offset + last.len == next.slice_offset
            && next.slice_offset.is_multiple_of(self.block_bytes)
    }

    fn count(&mut self, visible: &[pb::Piece]) {
        let mut here: BTreeMap<u64, u64> = BTreeMap::new();
        visible
            .iter()
            .filter(|slice| slice.has_objects())
            .for_each(|slice| *here.entry(slice.slice_id).or_default() += 1);
        for (id, count) in here {
            if count > 1 && !slice_id::is_foreign(id) {
                self.is_shared(id);
            }
            (0..count).for_each(|_| self.shares.count(id));
        }
    }

    /// The counts of all slices with several pieces.
    pub fn shared(self) -> impl Iterator<Item = Record> {
        let several = self.shares.counts.into_iter().filter(|(_, pieces)| *pieces > 1);
        several.map(|(slice_id, pieces)| Record::Shared(pb::DumpShared { slice_id, pieces }))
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

    fn told(records: Vec<Record>) -> Vec<(u64, u32, u32, usize)> {
        let piece = |record| match record {
            Record::Piece(piece) => piece.slice.expect("a slice"),
            other => unreachable!("{other:?}"),
        };
        let pieces = records.into_iter().map(piece);
        pieces.map(|slice| (slice.slice_id, slice.chunk_offset, slice.len, slice.block_crc32c.len())).collect()
    }

    fn shared(pieces: Pieces) -> Vec<(u64, u64)> {
        let count = |record| match record {
            Record::Shared(shared) => (shared.slice_id, shared.pieces),
            other => unreachable!("{other:?}"),
        };
        pieces.shared().map(count).collect()
    }

    #[test]
    fn blocks_of_a_slice_become_one_piece_and_hidden_ones_go() {
        let mut pieces = Pieces::new(10);
        // A dump has waiting pieces before the settled ones that they hide.
        pieces.add(2, 77, slice(OWN + 1, 12, 3, 0));
        pieces.add(2, 78, slice(0, 30, 10, 0));
        (0..4).for_each(|block| drop(pieces.add(2, 0, slice(OWN, block * 10, 10, block * 10))));
        let done = told(pieces.add(3, 0, slice(OWN + 2, 0, 5, 0)));
        assert_eq!(done, [(OWN, 0, 12, 2), (OWN + 1, 12, 3, 1), (OWN, 15, 15, 2)]);
        assert_eq!(told(pieces.flush()), [(OWN + 2, 0, 5, 1)]);
        assert_eq!(shared(pieces), [(OWN, 2)]);
    }

    #[test]
    fn shared_slices_are_counted() {
        let mut pieces = Pieces::new(10);
        pieces.is_shared(OWN);
        pieces.is_shared(OWN + 1);
        for ino in 2..5 {
            pieces.add(ino, 0, slice(OWN, 0, 10, 0));
            pieces.add(ino, 0, slice(7, 10, 10, 0));
        }
        pieces.add(9, 0, slice(OWN + 1, 0, 10, 0));
        pieces.add(9, 0, slice(70_000, 10, 10, 0));
        pieces.flush();
        let mut found = shared(pieces);
        found.sort_unstable();
        assert_eq!(found, [(7, 3), (OWN, 3)]);
    }
}
