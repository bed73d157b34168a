//! Pure: which blocks the pairs of a backup name.

use crate::spill::{Sortable, halves, joined};
use holdfast_blocks::keys::{BlockName, slice_blocks};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use holdfast_rules::apply::clone::workshop;
use holdfast_rules::store::codec::Record;
use holdfast_rules::store::inode_record::SlicePiece;
use holdfast_rules::store::keys::{self, kind};
use std::cmp::Reverse;

/// A block that a file needs. Of those for one block, one with a checksum comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NeededBlock {
    pub block: BlockName,
    pub crc32c: Reverse<Option<u32>>,
    pub ino: u64,
}

impl Sortable for NeededBlock {
    fn write(&self, out: &mut Vec<u8>) {
        let NeededBlock { block, crc32c: Reverse(crc32c), ino } = *self;
        [block.slice_id, joined(block.index, block.len), crc32c.map_or(u64::MAX, u64::from), ino].write(out);
    }

    fn read(bytes: &mut &[u8]) -> Option<NeededBlock> {
        let [slice_id, place, sum, ino] = Sortable::read(bytes)?;
        let (index, len) = halves(place);
        Some(NeededBlock { block: BlockName { slice_id, index, len }, crc32c: Reverse(sum.try_into().ok()), ino })
    }
}

/// A piece of a file that has objects in the volume's bucket.
pub struct StoredPiece {
    ino: u64,
    pub piece: pb::Piece,
}

impl StoredPiece {
    pub fn of(pair: &pb::StatePair) -> Result<Option<StoredPiece>, ClientError> {
        if pair.key.first() != Some(&kind::SLICE) {
            return Ok(None);
        }
        let unknown =
            |error| ClientError::Failed(format!("cannot read a piece of a file ({error}): upgrade this program"));
        let key = keys::parse_slice(&keys::in_volume(0, &pair.key)).map_err(unknown)?;
        let piece = SlicePiece::decode(&pair.value).map_err(unknown)?.into_wire(key.chunk);
        Ok(piece.has_objects().then_some(StoredPiece { ino: key.ino, piece }))
    }

    /// All blocks of its slice, as fsck wants them.
    pub fn needs(&self, block_bytes: u32) -> impl Iterator<Item = NeededBlock> {
        let StoredPiece { ino, piece } = self;
        let need = move |block: BlockName| NeededBlock {
            block,
            crc32c: Reverse(piece.checksum(block.index, block_bytes)),
            ino: *ino,
        };
        slice_blocks(piece.slice_id, piece.slice_len, block_bytes).map(need)
    }
}

fn number_in(pair: &pb::StatePair, kind: u8) -> Option<u64> {
    (pair.key.first() == Some(&kind)).then(|| keys::parse_number(&keys::in_volume(0, &pair.key)).ok())?
}

/// The slice that a pair lists as deleted.
pub fn deleted(pair: &pb::StatePair) -> Option<u64> {
    number_in(pair, kind::DELETED)
}

/// Whether a pair says that a clone may be under way. Only a clone brings deleted slices back.
pub(crate) fn is_cloning(pair: &pb::StatePair) -> bool {
    number_in(pair, kind::INODE) == Some(workshop::INO)
}
