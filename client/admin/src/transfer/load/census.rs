//! Finds out whether files outside of a dump may need its objects. Versions before 0.3 do not say if a dump has
//! only one directory. But such a dump keeps the link counts and the counts of shared slices of the whole volume.

use super::sink::Extent;
use crate::spill::Spill;
use holdfast_common::error::ClientError;
use holdfast_proto::pb::{self, FileKind, dump_record::Record};
use holdfast_proto::{ROOT_INO, TRASH_INO};
use holdfast_rules::apply::clone::workshop;

/// What is noted about a slice. A claim is sorted before the pieces.
const CLAIM: u64 = 0;
const PIECE: u64 = 1;

#[derive(Default)]
pub struct Census {
    /// Names that the inodes claim, less those that came.
    names_left: i128,
    /// Slice, and `CLAIM` or `PIECE`.
    slices: Spill<[u64; 2]>,
    /// Pieces that shared slices claim.
    claimed: i128,
    /// File, order, slice, and the place in the slice where the last line ended.
    last: (u64, u64, u64, u32),
}

impl Census {
    pub fn record(&mut self, record: &Record) {
        match record {
            // The root, the trash and the workshop of clones have no name.
            Record::Inode(attr) if attr.kind() == FileKind::Directory => {
                let has_name = ![ROOT_INO, TRASH_INO, workshop::INO].contains(&attr.ino);
                self.names_left += i128::from(has_name);
            }
            Record::Inode(attr) => self.names_left += i128::from(attr.nlink),
            Record::Name(_) => self.names_left -= 1,
            _ => {}
        }
    }

    /// Shared slices come before all pieces.
    pub fn shared(&mut self, slice_id: u64, pieces: u64) -> Result<(), ClientError> {
        self.claimed += i128::from(pieces);
        self.slices.push([slice_id, CLAIM])
    }

    /// A piece has a line for each of its blocks. Two pieces that look like one count once, which is the safe error.
    pub fn line(&mut self, ino: u64, order: u64, line: &pb::Piece, block_bytes: u32) -> Result<(), ClientError> {
        let goes_on = self.last == (ino, order, line.slice_id, line.slice_offset)
            && line.slice_offset.is_multiple_of(block_bytes.max(1));
        self.last = (ino, order, line.slice_id, line.slice_offset.saturating_add(line.len));
        if goes_on || self.claimed == 0 { Ok(()) } else { self.slices.push([line.slice_id, PIECE]) }
    }

    pub(crate) fn extent(self) -> Result<Extent, ClientError> {
        let (mut slices, mut pieces_left, mut shared) = (self.slices.sorted()?, self.claimed, None);
        while let Some([slice_id, note]) = slices.pop()? {
            match note {
                CLAIM => shared = Some(slice_id),
                _ => pieces_left -= i128::from(shared == Some(slice_id)),
            }
        }
        Ok(if (self.names_left, pieces_left) == (0, 0) { Extent::Closed } else { Extent::Part })
    }
}
