//! Looks for the objects of files in one listing of the bucket. Only for volumes that nobody uses yet: an object counts
//! as missing if it was put after the listing.

use super::listing::Listing;
use holdfast_blocks::keys::slice_blocks;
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
    /// The file of the last piece, and whether it is incomplete. The pieces of a file follow each other.
    file: (u64, bool),
    pub found: Found,
}

impl Search {
    pub fn new(listing: Listing, block_bytes: u32) -> Search {
        Search { listing, block_bytes: block_bytes.max(1), file: (0, false), found: Found::default() }
    }

    /// Looks for the objects that a piece of a file shows.
    pub fn look(&mut self, piece: &pb::FilePiece) {
        let has_objects = |slice: &&pb::Piece| slice.has_objects() && slice.len > 0;
        let Some(slice) = piece.slice.as_ref().filter(has_objects) else { return };
        let ino = piece.key.unwrap_or_default().ino;
        if ino != self.file.0 {
            self.file = (ino, false);
            self.found.files += 1;
        }
        let first = slice.slice_offset / self.block_bytes;
        let last = slice.slice_offset.saturating_add(slice.len - 1) / self.block_bytes;
        let blocks = slice_blocks(slice.slice_id, slice.slice_len, self.block_bytes);
        let mut shown = blocks.skip_while(|block| block.index < first).take_while(|block| block.index <= last);
        let Some(missing) = shown.find(|block| !self.listing.has(*block)).filter(|_| !self.file.1) else { return };
        self.file.1 = true;
        self.found.incomplete += 1;
        if self.found.examples.len() < EXAMPLES_MAX {
            self.found.examples.push((ino, missing.key()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_blocks::Listed;
    use holdfast_blocks::keys::BlockName;

    #[test]
    fn a_file_is_incomplete_once_if_an_object_that_it_shows_is_missing_or_cut() {
        let there = |slice_id, index, len, size| Listed::Block(BlockName { slice_id, index, len }, size);
        let listing = vec![there(7, 0, 10, 10), there(7, 2, 5, 5), there(8, 0, 10, 3), there(9, 0, 4, 4)];
        let mut search = Search::new(Listing::new(listing), 10);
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
        for piece in [piece(2, 7, 25, 0..10), piece(2, 7, 25, 20..25), piece(2, 0, 0, 0..99), piece(3, 9, 4, 1..2)] {
            search.look(&piece);
        }
        assert_eq!((search.found.files, search.found.incomplete), (2, 0));
        for piece in [piece(4, 7, 25, 5..25), piece(4, 8, 10, 0..1), piece(5, 8, 10, 0..10)] {
            search.look(&piece);
        }
        let told = search.found.to_string();
        assert_eq!((search.found.files, search.found.incomplete), (4, 2));
        assert!(told.starts_with("2 of 4 files lack objects, such as chunks/0/0/7_1_10 of inode 4, "), "{told}");
    }
}
