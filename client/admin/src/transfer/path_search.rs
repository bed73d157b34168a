//! Finds a path, and all directories below it, among the names of a volume in any order. The names are sorted on the
//! disk. Memory grows by one bit for each inode number.

use crate::spill::Spill;
use crate::transfer::bits::Bits;
use holdfast_common::error::ClientError;
use holdfast_proto::ROOT_INO;

const ELSEWHERE: u64 = u64::MAX;

pub struct PathSearch<'a> {
    pub names: Vec<&'a [u8]>,
    /// Parent, inode, and the first place of the name in the path, or `ELSEWHERE`.
    entries: Spill<[u64; 3]>,
}

pub struct Subtree {
    /// The directory of each name in the path.
    pub above: Vec<u64>,
    pub top: u64,
    /// The top, and all inodes that were added below it.
    pub below: Bits,
}

impl PathSearch<'_> {
    pub fn new(path: &[u8]) -> PathSearch<'_> {
        let names = path.split(|byte| *byte == b'/').filter(|name| !matches!(*name, b"" | b".")).collect();
        PathSearch { names, entries: Spill::default() }
    }

    fn place_of(&self, name: &[u8]) -> u64 {
        self.names.iter().position(|step| *step == name).map_or(ELSEWHERE, |at| at as u64)
    }

    pub fn add(&mut self, parent: u64, name: &[u8], ino: u64) -> Result<(), ClientError> {
        self.entries.push([parent, ino, self.place_of(name)])
    }

    /// None: there is no such path.
    pub fn end(mut self) -> Result<Option<Subtree>, ClientError> {
        let (mut above, mut top) = (Vec::new(), ROOT_INO);
        for name in self.names.clone() {
            let (wanted, mut found) = ((top, self.place_of(name)), None);
            self.sweep(|[parent, ino, place]| {
                found = found.or(((parent, place) == wanted).then_some(ino));
                true
            })?;
            let Some(found) = found else { return Ok(None) };
            above.push(std::mem::replace(&mut top, found));
        }
        // Most directories are newer than their parent, so one sweep finds many levels.
        let (mut below, mut left) = (Bits::default(), u64::MAX);
        below.insert(top);
        while std::mem::replace(&mut left, self.entries.count()) > left {
            self.sweep(|[parent, ino, _]| !(below.contains(parent) && below.insert(ino)))?;
        }
        Ok(Some(Subtree { above, top, below }))
    }

    /// Visits the entries by their parent. Those stay for which `keep` returns true.
    fn sweep(&mut self, mut keep: impl FnMut([u64; 3]) -> bool) -> Result<(), ClientError> {
        let mut entries = std::mem::take(&mut self.entries).sorted()?;
        while let Some(entry) = entries.pop()? {
            if keep(entry) {
                self.entries.push(entry)?;
            }
        }
        Ok(())
    }
}
