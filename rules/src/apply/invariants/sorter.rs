//! An external merge sort. It sorts as many items as fit its memory, puts each such run into a scratch space, and
//! merges the runs. The caller provides the scratch space, so nothing here knows a file.

use crate::store::StoreError;
use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::binary_heap::{BinaryHeap, PeekMut};

/// What a check sorts. The first number is the one that items are taken by.
pub type Item = [u64; 4];

/// A block ends with the item that fills it. The merge has one block of each run in memory.
const BLOCK_BYTES: usize = 32 << 10;

/// What can be sorted.
pub trait Sortable: Ord + Sized {
    /// Memory that the item takes.
    fn bytes(&self) -> usize {
        size_of::<Self>()
    }

    fn write(&self, block: &mut Vec<u8>);

    /// Takes an item from the front of a block. None: the block is damaged.
    fn read(block: &mut &[u8]) -> Option<Self>;
}

impl<const N: usize> Sortable for [u64; N] {
    fn write(&self, block: &mut Vec<u8>) {
        self.iter().for_each(|number| block.extend_from_slice(&number.to_le_bytes()));
    }

    fn read(block: &mut &[u8]) -> Option<Self> {
        let numbers: &[[u8; 8]; N] = block.split_off(..size_of::<Self>())?.as_chunks().0.first_chunk()?;
        Some(numbers.map(u64::from_le_bytes))
    }
}

/// Keeps blocks of bytes until a sort ends.
pub trait Scratch {
    /// Memory that a run may take.
    fn run_bytes(&self) -> usize;

    /// Keeps a block, and returns its place.
    ///
    /// # Errors
    /// There is no room, or the disk failed.
    fn put(&self, block: &[u8]) -> Result<u64, StoreError>;

    /// # Errors
    /// The disk failed.
    fn get(&self, place: u64) -> Result<Vec<u8>, StoreError>;
}

impl Scratch for &dyn Scratch {
    fn run_bytes(&self) -> usize {
        (**self).run_bytes()
    }

    fn put(&self, block: &[u8]) -> Result<u64, StoreError> {
        (**self).put(block)
    }

    fn get(&self, place: u64) -> Result<Vec<u8>, StoreError> {
        (**self).get(place)
    }
}

/// A scratch space for small states.
pub struct InMemory {
    run_bytes: usize,
    blocks: RefCell<Vec<Vec<u8>>>,
}

impl InMemory {
    pub fn new(run_bytes: usize) -> InMemory {
        InMemory { run_bytes, blocks: RefCell::default() }
    }
}

impl Default for InMemory {
    fn default() -> InMemory {
        InMemory::new(usize::MAX)
    }
}

impl Scratch for InMemory {
    fn run_bytes(&self) -> usize {
        self.run_bytes
    }

    fn put(&self, block: &[u8]) -> Result<u64, StoreError> {
        let mut blocks = self.blocks.borrow_mut();
        blocks.push(block.to_vec());
        Ok(blocks.len() as u64 - 1)
    }

    fn get(&self, place: u64) -> Result<Vec<u8>, StoreError> {
        Ok(self.blocks.borrow()[place as usize].clone())
    }
}

/// Sorted items: some in memory, and the places of the blocks that follow them.
struct Run<T> {
    items: std::vec::IntoIter<T>,
    places: std::vec::IntoIter<u64>,
}

impl<T: Sortable> Run<T> {
    fn next(&mut self, scratch: &dyn Scratch) -> Result<Option<T>, StoreError> {
        if self.items.len() == 0
            && let Some(place) = self.places.next()
        {
            let block = scratch.get(place)?;
            let (mut rest, mut items) = (&block[..], Vec::new());
            let damaged = || StoreError::Damaged { what: "block of a sort", detail: format!("at byte {place}") };
            while !rest.is_empty() {
                items.push(T::read(&mut rest).ok_or_else(damaged)?);
            }
            self.items = items.into_iter();
        }
        Ok(self.items.next())
    }
}

pub struct Sorter<S, T = Item> {
    scratch: S,
    items: Vec<T>,
    /// Memory of `items`.
    bytes: usize,
    runs: Vec<Run<T>>,
}

impl<S: Scratch, T: Sortable> Sorter<S, T> {
    pub fn new(scratch: S) -> Self {
        Sorter { scratch, items: Vec::new(), bytes: 0, runs: Vec::new() }
    }

    /// # Errors
    /// The scratch space failed.
    pub fn push(&mut self, item: T) -> Result<(), StoreError> {
        self.bytes += item.bytes();
        self.items.push(item);
        if self.bytes >= self.scratch.run_bytes() { self.spill() } else { Ok(()) }
    }

    fn spill(&mut self) -> Result<(), StoreError> {
        self.items.sort_unstable();
        let (mut block, mut places) = (Vec::new(), Vec::new());
        for (count, item) in (1..).zip(&self.items) {
            item.write(&mut block);
            if block.len() >= BLOCK_BYTES || count == self.items.len() {
                places.push(self.scratch.put(&block)?);
                block.clear();
            }
        }
        self.runs.push(Run { items: Vec::new().into_iter(), places: places.into_iter() });
        self.items.clear();
        self.bytes = 0;
        Ok(())
    }

    /// # Errors
    /// The scratch space failed.
    pub fn sorted(mut self) -> Result<Sorted<S, T>, StoreError> {
        if self.runs.is_empty() {
            self.items.sort_unstable();
            self.runs.push(Run { items: self.items.into_iter(), places: Vec::new().into_iter() });
        } else {
            // This frees the memory for the next sorter.
            self.spill()?;
        }
        let mut sorted = Sorted { scratch: self.scratch, runs: self.runs, heads: BinaryHeap::new() };
        (0..sorted.runs.len()).try_for_each(|run| sorted.pull(run))?;
        Ok(sorted)
    }
}

/// All items, ascending.
pub struct Sorted<S, T = Item> {
    scratch: S,
    runs: Vec<Run<T>>,
    /// The first item of each run that has any, with the run's index.
    heads: BinaryHeap<Reverse<(T, usize)>>,
}

impl<S: Scratch, T: Sortable> Sorted<S, T> {
    fn pull(&mut self, run: usize) -> Result<(), StoreError> {
        if let Some(item) = self.runs[run].next(&self.scratch)? {
            self.heads.push(Reverse((item, run)));
        }
        Ok(())
    }

    /// The next item. None at the end.
    pub fn peek(&self) -> Option<&T> {
        self.heads.peek().map(|Reverse((item, _))| item)
    }

    /// Takes the next item. None at the end.
    ///
    /// # Errors
    /// The scratch space failed.
    pub fn pop(&mut self) -> Result<Option<T>, StoreError> {
        let Some(mut head) = self.heads.peek_mut() else { return Ok(None) };
        // Replaced in place, a head that stays the least costs two comparisons.
        Ok(Some(match self.runs[head.0.1].next(&self.scratch)? {
            Some(next) => std::mem::replace(&mut head.0.0, next),
            None => PeekMut::pop(head).0.0,
        }))
    }
}

impl Sorted<&dyn Scratch> {
    /// The first number of the next item. None at the end.
    pub(super) fn number(&self) -> Option<u64> {
        self.peek().map(|item| item[0])
    }

    /// Takes the next item, if it begins with this number.
    pub(super) fn take(&mut self, number: u64) -> Result<Option<Item>, StoreError> {
        if self.number() == Some(number) { self.pop() } else { Ok(None) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_come_back_sorted_and_only_one_run_is_in_memory() {
        let item = |n: u64| [n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 54, n % 3, 0, u64::MAX];
        for (count, run_items) in [(0, 1), (7, 1), (6, 3), (5000, 1500), (5000, 9000)] {
            let scratch = InMemory::new(run_items * size_of::<Item>());
            let mut sorter = Sorter::new(&scratch as &dyn Scratch);
            for n in 0..count {
                sorter.push(item(n)).expect("takes it");
                assert!(sorter.items.len() < run_items);
            }
            let (mut sorted, mut found) = (sorter.sorted().expect("sorts"), Vec::new());
            while let Some(number) = sorted.number() {
                assert_eq!(sorted.take(number + 1).expect("reads"), None);
                found.extend(sorted.take(number).expect("reads"));
            }
            let mut wanted: Vec<Item> = (0..count).map(item).collect();
            wanted.sort_unstable();
            assert_eq!(found, wanted, "{count} items in runs of {run_items}");
        }
    }
}
