//! Pure: finds out whether files outside of a dump may need its objects. Versions before 0.3 do not say if a dump has
//! only one directory. But such a dump keeps the link counts and the counts of shared slices of the whole volume.

use super::sink::Extent;
use holdfast_proto::pb::{self, FileKind, dump_record::Record};
use holdfast_proto::{ROOT_INO, TRASH_INO};
use holdfast_rules::apply::clone::workshop;
use std::collections::HashSet;

#[derive(Debug, Default)]
pub struct Census {
    /// Names that the inodes claim, less those that came.
    names_left: i128,
    shared: HashSet<u64>,
    /// Pieces that shared slices claim, less those that came.
    pieces_left: i128,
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
    pub fn shared(&mut self, slice_id: u64, pieces: u64) {
        self.shared.insert(slice_id);
        self.pieces_left += i128::from(pieces);
    }

    /// A piece has a line for each of its blocks. Two pieces that look like one count once, which is the safe error.
    pub fn line(&mut self, (ino, order): (u64, u64), line: &pb::Piece, block_bytes: u32) {
        let goes_on = self.last == (ino, order, line.slice_id, line.slice_offset)
            && line.slice_offset.is_multiple_of(block_bytes.max(1));
        self.pieces_left -= i128::from(!goes_on && self.shared.contains(&line.slice_id));
        self.last = (ino, order, line.slice_id, line.slice_offset.saturating_add(line.len));
    }

    pub fn extent(&self) -> Extent {
        if (self.names_left, self.pieces_left) == (0, 0) { Extent::Closed } else { Extent::Part }
    }
}
