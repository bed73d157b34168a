//! Pure: the staged blocks of one mount. Their uploads begin in the order in which they were staged.

use super::directory::Staged;
use crate::keys::BlockName;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Bounds the memory: each block takes about 150 bytes. That is a terabyte in blocks of 4 MiB.
const BLOCKS_MAX: usize = 1 << 18;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waiting {
    pub block: Staged,
    /// Number of its disk.
    pub disk: usize,
    /// When it was written, since 1970.
    pub written: Duration,
}

#[derive(Debug, Default)]
pub struct Backlog {
    /// By number, from 1 on.
    waiting: BTreeMap<u64, Waiting>,
    numbers: BTreeMap<BlockName, u64>,
    newest: u64,
    /// The last failure, if the store was full.
    pub full: Option<crate::object::ObjectError>,
    /// Uploads up to this number have begun.
    begun: u64,
    /// Of waiting blocks, and of blocks that are being written.
    bytes: u64,
    /// Blocks that the disk has damaged and a file still needs, with their inodes.
    lost: BTreeMap<BlockName, u64>,
    /// Those of them that the disk has only failed to read. It may recover.
    unread: VecDeque<Waiting>,
    has_bad_disk: bool,
    /// Uploads that have failed so far.
    pub failures: u64,
}

impl Backlog {
    /// Blocks and bytes.
    pub fn size(&self) -> (usize, u64) {
        (self.waiting.len(), self.bytes)
    }

    /// Blocks that only a disk has: those that wait, and those that it has failed to read.
    pub fn unsaved(&self) -> impl Iterator<Item = &Waiting> {
        self.waiting.values().chain(self.set_aside_ones())
    }

    /// As `size`, with the blocks that a disk has failed to read.
    pub fn size_on_disk(&self) -> (usize, u64) {
        let add = |(count, bytes), waiting: &Waiting| (count + 1, bytes + u64::from(waiting.block.name.len));
        self.set_aside_ones().fold(self.size(), add)
    }

    fn set_aside_ones(&self) -> impl Iterator<Item = &Waiting> {
        self.unread.iter().filter(|waiting| self.lost.contains_key(&waiting.block.name))
    }

    pub fn newest(&self) -> u64 {
        self.newest
    }

    /// Takes room for a block that is about to be written. Disks that have damaged a block get no further ones.
    pub fn reserve(&mut self, name: BlockName, bytes_max: u64) -> bool {
        let bytes = self.bytes + u64::from(name.len);
        let has_room = bytes <= bytes_max && self.waiting.len() < BLOCKS_MAX && !self.has_bad_disk;
        if has_room {
            self.bytes = bytes;
        }
        has_room
    }

    pub fn release(&mut self, name: BlockName) {
        self.bytes -= u64::from(name.len);
    }

    pub fn push(&mut self, waiting: Waiting) {
        let name = waiting.block.name;
        if self.find(name).is_none() {
            self.newest += 1;
            self.bytes += u64::from(name.len);
            self.numbers.insert(name, self.newest);
            self.waiting.insert(self.newest, waiting);
        }
    }

    pub fn find(&self, name: BlockName) -> Option<Waiting> {
        self.waiting.get(self.numbers.get(&name)?).copied()
    }

    pub fn has_blocks_of(&self, ino: u64) -> bool {
        self.waiting.values().rev().any(|waiting| waiting.block.ino == ino)
    }

    /// The next block to upload. It stays here until `remove`.
    pub fn begin_next(&mut self) -> Option<Waiting> {
        let (number, waiting) = self.waiting.range(self.begun + 1..).next()?;
        self.begun = *number;
        Some(*waiting)
    }

    pub fn remove(&mut self, name: BlockName) -> Option<Waiting> {
        let number = self.numbers.remove(&name)?;
        self.release(name);
        self.waiting.remove(&number)
    }

    /// Removes a block unless its upload has begun.
    pub fn cancel(&mut self, name: BlockName) -> Option<Waiting> {
        self.lost.remove(&name);
        if *self.numbers.get(&name)? > self.begun { self.remove(name) } else { None }
    }

    /// Whether no block up to this number waits.
    pub fn is_done(&self, through: u64) -> bool {
        self.waiting.keys().next().is_none_or(|oldest| *oldest > through)
    }

    pub fn lose(&mut self, block: Staged) {
        self.lost.insert(block.name, block.ino);
        self.has_bad_disk = true;
    }

    /// A block counts as lost until its disk answers again. A disk that only hangs takes blocks again afterwards.
    pub fn set_aside(&mut self, waiting: Waiting, has_failed: bool) {
        self.lost.insert(waiting.block.name, waiting.block.ino);
        self.has_bad_disk |= has_failed;
        self.unread.push_back(waiting);
    }

    /// One of those blocks, another one each time.
    pub fn next_unread(&mut self) -> Option<Waiting> {
        self.unread.retain(|waiting| self.lost.contains_key(&waiting.block.name));
        self.unread.rotate_left(self.unread.len().min(1));
        self.unread.back().copied()
    }

    /// They all wait for their upload again.
    pub fn take_up_unread(&mut self) {
        for waiting in std::mem::take(&mut self.unread) {
            if self.lost.remove(&waiting.block.name).is_some() {
                self.push(waiting);
            }
        }
    }

    /// The file has no data any more.
    pub fn emptied(&mut self, ino: u64) {
        self.lost.retain(|_, of| *of != ino);
    }

    /// None: of any inode.
    pub fn has_lost(&self, ino: Option<u64>) -> bool {
        ino.map_or(!self.lost.is_empty(), |ino| self.lost.values().any(|of| *of == ino))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_waits_for_all_earlier_blocks_and_only_waiting_ones_are_cancelled() {
        let mut backlog = Backlog::default();
        let names = [0, 1, 2].map(|index| BlockName { slice_id: 7, index, len: 10 });
        for name in names.into_iter().chain(names) {
            backlog.push(Waiting { block: Staged { ino: 5, name }, disk: 0, written: Duration::ZERO });
        }
        assert_eq!((backlog.size(), backlog.reserve(names[0], 39)), ((3, 30), false));
        assert_eq!([(); 2].map(|()| backlog.begin_next().expect("waits").block.name), names[..2]);
        assert!(backlog.cancel(names[1]).is_none() && backlog.remove(names[1]).is_some());
        assert!(!backlog.is_done(2), "the first upload is slower than the second");
        backlog.remove(names[0]);
        assert!(backlog.is_done(2) && !backlog.is_done(3));
        assert!(backlog.cancel(names[2]).is_some());
        assert_eq!((backlog.size(), backlog.begin_next()), ((0, 0), None));
    }
}
