//! Pure: what is known about the holes of files that this client changes. The cluster counts holes only when it is
//! asked (rules/src/query/holes.rs), so the answer to a change does not tell them. A file that was written without gaps
//! has none: stat(2) of a new file costs no query.

use holdfast_common::lru::Lru;
use holdfast_proto::limits::{CHUNK_BYTES, HOLES_FILE_BYTES_MIN};
use holdfast_proto::pb::{self, FileKind};
use std::ops::Range;

const FILES_MAX: usize = 16_384;

/// The bytes in the holes of one version of a file.
#[derive(Clone, Copy, Debug)]
struct Known {
    data_version: u64,
    size: u64,
    holes: u64,
}

/// The last known holes of recently used files, by inode number.
#[derive(Debug, Default)]
pub struct Holes {
    files: Lru<u64, Known, FILES_MAX>,
}

/// A commit by this client.
#[derive(Clone, Debug, Default)]
pub struct Written {
    /// The last bytes that it wrote without a gap.
    pub range: Range<u64>,
    /// The data version that it found.
    pub found_version: u64,
}

/// The last part of a commit that has no gap.
pub fn last_range(slices: &[pb::Piece]) -> Range<u64> {
    let start = |slice: &pb::Piece| u64::from(slice.chunk) * u64::from(CHUNK_BYTES) + u64::from(slice.chunk_offset);
    let mut ranges: Vec<_> = slices.iter().map(|slice| start(slice)..start(slice) + u64::from(slice.len)).collect();
    ranges.sort_unstable_by_key(|range| range.start);
    let join = |last: Range<u64>, next: Range<u64>| {
        if next.start <= last.end { last.start..last.end.max(next.end) } else { next }
    };
    ranges.into_iter().reduce(join).unwrap_or_default()
}

fn may_have_holes(attr: &pb::Attr) -> bool {
    attr.kind() == FileKind::Regular && attr.size >= HOLES_FILE_BYTES_MIN
}

impl Holes {
    /// The cluster has answered a query with these attributes.
    pub fn record(&mut self, attr: &pb::Attr) {
        let is_older = |known: &Known| known.data_version > attr.data_version;
        if may_have_holes(attr) && !self.files.peek(&attr.ino).is_some_and(is_older) {
            self.put(attr);
        }
    }

    /// Completes attributes that came with the answer to a change. False: only the cluster knows the holes.
    pub fn complete(&mut self, attr: &mut pb::Attr, written: &Written) -> bool {
        if !may_have_holes(attr) {
            return true;
        }
        let known = self.files.peek(&attr.ino).copied();
        let holes = match known {
            Some(known) if (known.data_version, known.size) == (attr.data_version, attr.size) => Some(known.holes),
            _ => {
                let was_full = known.filter(|known| known.holes == 0 && known.data_version == written.found_version);
                let full_to = was_full.map_or(0, |known| known.size);
                let is_full = written.range.start <= full_to && written.range.end.max(full_to) >= attr.size;
                is_full.then_some(0)
            }
        };
        match holes {
            Some(holes) => {
                attr.holes = holes;
                self.put(attr);
            }
            None => drop(self.files.remove(&attr.ino)),
        }
        holes.is_some()
    }

    fn put(&mut self, attr: &pb::Attr) {
        let pb::Attr { data_version, size, holes, .. } = *attr;
        self.files.insert(attr.ino, Known { data_version, size, holes });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn attr(size: u64, data_version: u64) -> pb::Attr {
        pb::Attr { ino: 7, kind: FileKind::Regular.into(), size, data_version, ..Default::default() }
    }

    fn commit(holes: &mut Holes, range: Range<u64>, (found_version, version): (u64, u64), size: u64) -> Option<u64> {
        let mut after = attr(size, version);
        holes.complete(&mut after, &Written { range, found_version }).then_some(after.holes)
    }

    #[test]
    fn a_file_that_was_written_in_parts_without_gaps_is_full() {
        let mut holes = Holes::default();
        assert_eq!(commit(&mut holes, 0..MIB, (1, 5), MIB), Some(0));
        assert_eq!(commit(&mut holes, MIB..3 * MIB, (5, 6), 3 * MIB), Some(0));
        assert_eq!(commit(&mut holes, 5..9, (6, 7), 3 * MIB), Some(0), "it was overwritten");
        assert_eq!(commit(&mut holes, 0..0, (0, 7), 3 * MIB), Some(0), "its mode was changed");
        assert_eq!(commit(&mut holes, 4 * MIB..5 * MIB, (7, 8), 5 * MIB), None, "there is a gap");
        assert_eq!(commit(&mut holes, 5 * MIB..6 * MIB, (8, 9), 6 * MIB), None);
    }

    #[test]
    fn what_others_did_in_between_is_unknown() {
        let mut holes = Holes::default();
        holes.record(&pb::Attr { holes: 100, ..attr(MIB, 5) });
        holes.record(&attr(MIB, 4));
        assert_eq!(commit(&mut holes, 0..0, (0, 5), MIB), Some(100));
        assert_eq!(commit(&mut holes, 0..5, (5, 6), MIB), None, "it may have filled some");
        holes.record(&attr(MIB, 6));
        assert_eq!(commit(&mut holes, MIB..2 * MIB, (7, 8), 2 * MIB), None);
        assert_eq!(commit(&mut holes, 0..0, (0, 9), 9 * MIB), None, "a truncation has made it longer");
    }

    #[test]
    fn the_last_range_begins_behind_the_last_gap() {
        let slice = |chunk, chunk_offset, len| pb::Piece { chunk, chunk_offset, len, ..Default::default() };
        let chunk = u64::from(CHUNK_BYTES);
        assert_eq!(last_range(&[]), 0..0);
        assert_eq!(last_range(&[slice(0, 50, 50), slice(0, 0, 70)]), 0..100);
        assert_eq!(last_range(&[slice(1, 0, 9), slice(0, 0, 5), slice(0, CHUNK_BYTES - 4, 4)]), chunk - 4..chunk + 9);
    }
}
