//! The WRITE_HISTORY record: which ranges of a file have changed, in the order of their data versions. It never leaves
//! the nodes.
//!
//! ```text
//! WRITE_HISTORY   for each change: start u64 | end u64 | version u64 | time (i64, u32) | precision u8
//! ```

use super::StoreError;
use super::codec::{Reader, Record, Writer};
use super::keys::kind;
use super::records::Stamp;
use std::ops::Range;

/// How exactly a change says which bytes were written when.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Precision {
    /// All bytes of the range were written at this version.
    Exact = 0,
    /// The file grew over the range from its start, in one or more commits. The last one had this version.
    Growth = 1,
    /// Some bytes of the range were written, at this version or before.
    Coarse = 2,
}

/// A write to a range of a file. A truncation changes all bytes from its size on, so its range ends at `u64::MAX`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub range: Range<u64>,
    pub version: u64,
    pub time: Stamp,
    pub precision: Precision,
}

impl Change {
    pub fn is_truncation(&self) -> bool {
        self.range.end == u64::MAX
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteHistory(pub Vec<Change>);

impl Record for WriteHistory {
    const KIND: u8 = kind::WRITE_HISTORY;
    const SIZE_HINT: usize = 2 * 37;

    fn write(&self, out: &mut Writer) {
        for change in &self.0 {
            out.u64(change.range.start);
            out.u64(change.range.end);
            out.u64(change.version);
            out.i64(change.time.sec);
            out.u32(change.time.nsec);
            out.u8(change.precision as u8);
        }
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        let mut changes = Vec::new();
        while !input.is_empty() {
            let range = input.u64()?..input.u64()?;
            let version = input.u64()?;
            let time = Stamp { sec: input.i64()?, nsec: input.u32()? };
            let precision = match input.u8()? {
                0 => Precision::Exact,
                1 => Precision::Growth,
                2 => Precision::Coarse,
                _ => return Err(input.damaged("unknown precision")),
            };
            changes.push(Change { range, version, time, precision });
        }
        Ok(WriteHistory(changes))
    }
}
