//! Checks the pieces of files. They belong to regular files and lie within their chunk and the file's size. The INLINE
//! keys list exactly the inline ones. Reference counts are right, and no slice is both named and deleted.

use super::Volume;
use super::cursor::Cursor;
use super::problem::{SliceAt, What};
use super::sorter::{Scratch, Sorter};
use super::tally::Tally;
use crate::apply::totals::with_piece;
use crate::store::codec::Record;
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::records::SliceRefs;
use crate::store::totals_record::Holes;
use crate::store::{StoreError, keys};
use holdfast_proto::limits::CHUNK_BYTES;

#[derive(Default)]
pub struct SliceTotals {
    pub inline_bytes: u64,
    pub deleted_count: u64,
    /// The newest slice that a piece names or that is listed as deleted.
    pub last_id: u64,
}

pub struct Slices<'a> {
    volume: &'a Volume<'a>,
    pieces: Cursor<'a>,
    inline: Cursor<'a>,
    /// For each piece: [slice id, inode, 1 if it has objects, 0].
    by_id: Sorter<&'a dyn Scratch>,
    /// Inode, chunk and end of the last settled piece that was checked.
    settled: (u64, u32, u64),
    totals: SliceTotals,
}

fn place_of(key: &[u8]) -> Result<SliceAt, StoreError> {
    let keys::PieceKey { ino, chunk, order } = keys::parse_slice(key)?;
    Ok(SliceAt { ino, chunk, order })
}

impl<'a> Slices<'a> {
    pub fn new(volume: &'a Volume<'a>) -> Slices<'a> {
        Slices {
            volume,
            pieces: Cursor::new(volume.view, &keys::all_slices(volume.id)),
            inline: Cursor::new(volume.view, &keys::all_inline(volume.id)),
            by_id: Sorter::new(volume.scratch),
            settled: (0, 0, 0),
            totals: SliceTotals::default(),
        }
    }

    pub fn next_ino(&mut self) -> Result<Option<u64>, StoreError> {
        Ok(self.pieces.number()?.into_iter().chain(self.inline.number()?).min())
    }

    /// Takes and checks the pieces of one inode. Returns the holes that they leave.
    pub fn check(&mut self, ino: u64, inode: Option<&Inode>, found: &mut Tally) -> Result<Holes, StoreError> {
        let size = inode.filter(|inode| inode.is_regular()).map(|inode| inode.size);
        let mut holes = Holes::Bytes(size.unwrap_or(0));
        while let Some((key, value)) = self.pieces.take(ino)? {
            let (at, piece) = (place_of(key)?, SlicePiece::decode(value)?);
            self.check_piece(at, &piece, size, found)?;
            holes = with_piece(holes, at.order, &piece, 1);
            if piece.is_inline() {
                self.totals.inline_bytes += piece.data.len() as u64;
                let is_listed = self.take_listed(at, found)?;
                found.expect(is_listed, || What::Inline { at });
            }
            self.by_id.push([piece.slice_id, ino, piece.has_objects().into(), 0])?;
        }
        while let Some((key, _)) = self.inline.take(ino)? {
            found.push(What::Inline { at: place_of(key)? });
        }
        Ok(holes)
    }

    /// Whether an inline piece is listed. The file's INLINE keys before it have no such piece.
    fn take_listed(&mut self, at: SliceAt, found: &mut Tally) -> Result<bool, StoreError> {
        while let Some((key, _)) = self.inline.peek(at.ino)? {
            let listed = place_of(key)?;
            if (listed.chunk, listed.order) > (at.chunk, at.order) {
                break;
            }
            self.inline.take(at.ino)?;
            if listed == at {
                return Ok(true);
            }
            found.push(What::Inline { at: listed });
        }
        Ok(false)
    }

    /// `size`: of the file. None: the inode is no regular file.
    fn check_piece(
        &mut self,
        at: SliceAt,
        piece: &SlicePiece,
        size: Option<u64>,
        found: &mut Tally,
    ) -> Result<(), StoreError> {
        let (volume, id) = (self.volume, piece.slice_id);
        let end = u64::from(at.chunk) * u64::from(CHUNK_BYTES) + piece.chunk_end();
        let is_known = id == 0 || piece.clone().into_wire(at.chunk).is_checked(volume.usage.block_bytes.max(1));
        let within = piece.len > 0
            && piece.chunk_end() <= u64::from(CHUNK_BYTES)
            && (!piece.has_objects()
                || u64::from(piece.slice_offset) + u64::from(piece.len) <= u64::from(piece.slice_len))
            && is_known
            && self.is_in_place(at, piece);
        found.expect(within, || What::SliceBounds { at, piece: piece.clone() });
        let fits = match size {
            // A file whose truncation is not finished has data beyond its size.
            Some(size) => end <= size || id == 0 || volume.has(&keys::overhang(volume.id, at.ino))?,
            None => false,
        };
        found.expect(fits, || What::SliceFile { at, end, size });
        Ok(())
    }

    /// The key of a settled piece says where the piece ends, and settled pieces never overlap. They are visited in
    /// order.
    fn is_in_place(&mut self, at: SliceAt, piece: &SlicePiece) -> bool {
        if at.order & keys::SETTLED == 0 {
            return true;
        }
        let (ino, chunk, end) = std::mem::replace(&mut self.settled, (at.ino, at.chunk, piece.chunk_end()));
        let is_behind = (ino, chunk) != (at.ino, at.chunk) || u64::from(piece.chunk_offset) >= end;
        is_behind && at.order == keys::SETTLED | piece.chunk_end()
    }

    /// Compares the pieces of each slice with its reference count, and with the list of deleted slices.
    pub fn finish(self, tally: &mut Tally) -> Result<SliceTotals, StoreError> {
        let Slices { volume, by_id, mut totals, .. } = self;
        let mut pieces = by_id.sorted()?;
        let mut deleted = Cursor::new(volume.view, &keys::all_deleted(volume.id));
        let mut refs = Cursor::new(volume.view, &keys::all_slice_refs(volume.id));
        while let Some(slice_id) = [pieces.number(), deleted.number()?, refs.number()?].into_iter().flatten().min() {
            let is_deleted = deleted.take(slice_id)?.is_some();
            totals.deleted_count += u64::from(is_deleted);
            if (is_deleted || pieces.number() == Some(slice_id)) && !holdfast_proto::slice_id::is_foreign(slice_id) {
                totals.last_id = slice_id;
            }
            let mut count = 0;
            while let Some([_, ino, has_objects, _]) = pieces.take(slice_id)? {
                tally.expect(!is_deleted, || What::SliceDeleted { ino, slice_id });
                count += has_objects;
            }
            // Only a slice with several pieces has a record.
            let stored = refs.take(slice_id)?.map(|(_, value)| SliceRefs::decode(value)).transpose()?;
            let (found, wanted) = (stored.map_or(1, |refs| refs.0), count.max(1));
            let is_right = found == wanted && stored.is_some() == (wanted > 1);
            tally.expect(is_right, || What::SliceRefs { slice_id, found, wanted });
        }
        Ok(totals)
    }
}
