//! An external merge sort. It sorts as many items as fit its memory, puts each such run into a scratch space, and
//! merges the runs. The caller provides the scratch space, so nothing here knows a file.

use crate::store::StoreError;
use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// What is sorted. The first number is the one that items are taken by.
pub type Item = [u64; 4];

const ITEM_BYTES: usize = size_of::<Item>();
/// Items in a block. The merge has one block of each run in memory.
const BLOCK_ITEMS: usize = 1024;

/// Keeps blocks of bytes until a check ends.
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
struct Run {
    items: std::vec::IntoIter<Item>,
    places: std::vec::IntoIter<u64>,
}

impl Run {
    fn next(&mut self, scratch: &dyn Scratch) -> Result<Option<Item>, StoreError> {
        if self.items.len() == 0
            && let Some(place) = self.places.next()
        {
            let block = scratch.get(place)?;
            let numbers = block.as_chunks().0.as_chunks().0.iter();
            self.items =
                numbers.map(|item: &[[u8; 8]; 4]| item.map(u64::from_le_bytes)).collect::<Vec<_>>().into_iter();
        }
        Ok(self.items.next())
    }
}

pub(super) struct Sorter<'a> {
    scratch: &'a dyn Scratch,
    items: Vec<Item>,
    runs: Vec<Run>,
}

impl<'a> Sorter<'a> {
    pub fn new(scratch: &'a dyn Scratch) -> Sorter<'a> {
        Sorter { scratch, items: Vec::new(), runs: Vec::new() }
    }

    pub fn push(&mut self, item: Item) -> Result<(), StoreError> {
        self.items.push(item);
        if self.items.len() >= self.scratch.run_bytes() / ITEM_BYTES { self.spill() } else { Ok(()) }
    }

    fn spill(&mut self) -> Result<(), StoreError> {
        self.items.sort_unstable();
        let put = |items: &[Item]| {
            let numbers: Vec<[u8; 8]> = items.as_flattened().iter().map(|number| number.to_le_bytes()).collect();
            self.scratch.put(numbers.as_flattened())
        };
        let places = self.items.chunks(BLOCK_ITEMS).map(put).collect::<Result<Vec<_>, _>>()?;
        self.runs.push(Run { items: Vec::new().into_iter(), places: places.into_iter() });
        self.items.clear();
        Ok(())
    }

    pub fn sorted(mut self) -> Result<Sorted<'a>, StoreError> {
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
pub(super) struct Sorted<'a> {
    scratch: &'a dyn Scratch,
    runs: Vec<Run>,
    /// The first item of each run that has any, with the run's index.
    heads: BinaryHeap<Reverse<(Item, usize)>>,
}

impl Sorted<'_> {
    fn pull(&mut self, run: usize) -> Result<(), StoreError> {
        if let Some(item) = self.runs[run].next(self.scratch)? {
            self.heads.push(Reverse((item, run)));
        }
        Ok(())
    }

    /// The first number of the next item. None at the end.
    pub fn number(&self) -> Option<u64> {
        self.heads.peek().map(|Reverse((item, _))| item[0])
    }

    /// Takes the next item, if it begins with this number.
    pub fn take(&mut self, number: u64) -> Result<Option<Item>, StoreError> {
        if self.number() != Some(number) {
            return Ok(None);
        }
        let Some(Reverse((item, run))) = self.heads.pop() else { return Ok(None) };
        self.pull(run)?;
        Ok(Some(item))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_come_back_sorted_and_only_one_run_is_in_memory() {
        let item = |n: u64| [n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 54, n % 3, 0, u64::MAX];
        for (count, run_items) in [(0, 1), (7, 1), (6, 3), (5000, 1500), (5000, 9000)] {
            let scratch = InMemory::new(run_items * ITEM_BYTES);
            let mut sorter = Sorter::new(&scratch);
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
