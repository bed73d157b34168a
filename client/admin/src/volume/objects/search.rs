//! Looks for the objects of files in one listing of the bucket. Only for volumes that nobody uses yet: an object counts
//! as missing if it was put after the listing.

use super::listing::Listing;
use crate::Operator;
use crate::spill::{Spill, halves, joined};
use holdfast_blocks::keys::{BlockName, slice_blocks};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::fmt;

/// Incomplete files that a message names.
const EXAMPLES_MAX: usize = 3;

/// Counts files that have data in objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    pub files: u64,
    /// Files of which an object is missing or cut.
    pub incomplete: u64,
    /// Inode and object of the first incomplete files.
    examples: Vec<(u64, String)>,
    /// Each slice that has objects is shown by a file.
    pub names_all: bool,
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} files lack objects, such as ", self.incomplete, self.files)?;
        let examples = self.examples.iter().map(|(ino, object)| format!("{object} of inode {ino}"));
        f.write_str(&examples.collect::<Vec<_>>().join(", "))
    }
}

pub struct Search {
    listing: Listing,
    block_bytes: u32,
    /// Slice, its length, the first and the last block that a piece shows, and the file.
    pieces: Spill<[u64; 4]>,
    /// The file of the last piece. The pieces of a file follow each other.
    ino: u64,
    /// Files so far that have data in objects.
    pub files: u64,
}

impl Search {
    pub fn new(listing: Listing, block_bytes: u32) -> Search {
        Search { listing, block_bytes: block_bytes.max(1), pieces: Spill::default(), ino: 0, files: 0 }
    }

    /// Notes the objects that a piece of a file shows.
    pub fn add(&mut self, piece: &pb::FilePiece) -> Result<(), ClientError> {
        let has_objects = |slice: &&pb::Piece| slice.has_objects() && slice.len > 0;
        let Some(slice) = piece.slice.as_ref().filter(has_objects) else { return Ok(()) };
        let ino = piece.key.unwrap_or_default().ino;
        self.files += u64::from(std::mem::replace(&mut self.ino, ino) != ino);
        let first = slice.slice_offset / self.block_bytes;
        let last = slice.slice_offset.saturating_add(slice.len - 1) / self.block_bytes;
        self.pieces.push([slice.slice_id, slice.slice_len.into(), joined(first, last), ino])
    }

    /// Looks for all objects that were noted. `each_slice` gets id and length of each of their slices, once.
    pub async fn end(
        mut self,
        operator: &dyn Operator,
        mut each_slice: impl FnMut([u64; 2]) -> Result<(), ClientError>,
    ) -> Result<Found, ClientError> {
        let progress = operator.stage("looking for the objects", Some(self.pieces.count()));
        let (mut pieces, mut missing, mut slice) = (self.pieces.sorted()?, Spill::default(), [0; 2]);
        while let Some(page) = pieces.page().await? {
            progress.advance(page.len() as u64);
            for [id, len, blocks, ino] in page {
                if std::mem::replace(&mut slice, [id, len]) != slice {
                    each_slice(slice)?;
                }
                let (first, last) = halves(blocks);
                let blocks = slice_blocks(id, len as u32, self.block_bytes).skip(first as usize);
                for block in blocks.take_while(|block| block.index <= last) {
                    if !self.listing.has(block).await? {
                        missing.push([ino, id, joined(block.index, block.len)])?;
                        break;
                    }
                }
            }
        }
        let mut found = Found { files: self.files, names_all: self.listing.is_exhausted(), ..Found::default() };
        let mut missing = missing.sorted()?;
        while let Some([ino, slice_id, block]) = missing.next().await? {
            found.incomplete += 1;
            if found.examples.len() < EXAMPLES_MAX {
                let (index, len) = halves(block);
                found.examples.push((ino, BlockName { slice_id, index, len }.key()));
            }
            while missing.next_if(|other| other[0] == ino).await?.is_some() {}
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operator::Unattended;
    use crate::volume::objects::listing::tests::listing;

    #[tokio::test]
    async fn a_file_is_incomplete_once_if_an_object_that_it_shows_is_missing_or_cut() {
        let search = async |pieces: &[pb::FilePiece]| {
            let mut search = Search::new(listing(&[(7, 0, 10, 10), (7, 2, 5, 5), (8, 0, 10, 3), (9, 0, 4, 4)]), 10);
            pieces.iter().for_each(|piece| search.add(piece).expect("takes it"));
            let mut slices = Spill::default();
            let found = search.end(&Unattended, |slice| slices.push(slice)).await.expect("sorts");
            ((found.files, found.incomplete, slices.count(), found.names_all), found.to_string())
        };
        let piece = |ino, slice_id, slice_len, range: std::ops::Range<u32>| pb::FilePiece {
            key: Some(pb::PieceKey { ino, chunk: 0, order: 0 }),
            slice: Some(pb::Piece {
                slice_id,
                slice_len,
                slice_offset: range.start,
                len: range.end - range.start,
                ..Default::default()
            }),
        };
        // Inode 2 shows only blocks 0 and 2 of a slice whose block 1 is missing.
        let whole = [piece(2, 7, 25, 0..10), piece(2, 7, 25, 20..25), piece(2, 0, 0, 0..99), piece(3, 9, 4, 1..2)];
        assert_eq!(search(&whole).await.0, (2, 0, 2, false));
        let lacking = [piece(4, 7, 25, 5..25), piece(4, 8, 10, 0..1), piece(5, 8, 10, 0..10)];
        let (counts, told) = search(&[&whole[..], &lacking].concat()).await;
        assert_eq!(counts, (4, 2, 3, true));
        assert!(told.starts_with("2 of 4 files lack objects, such as chunks/0/0/7_1_10 of inode 4, "), "{told}");
    }
}
