//! Adds up sizes by a number, in bounded memory: what does not fit is sorted in the scratch space.

use crate::apply::invariants::sorter::{Scratch, Sorter};
use crate::store::StoreError;
use holdfast_proto::pb;
use std::collections::BTreeMap;

/// Numbers whose sums are in memory.
const RECENT_MAX: usize = 1 << 14;

/// The sizes of some files, in bytes, and how many are live.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sizes {
    pub live: u64,
    pub trash: u64,
    pub snapshots: u64,
    /// The part of `live` that was written in the last day.
    pub written: u64,
    pub live_inodes: u64,
}

impl Sizes {
    pub fn total(self) -> u64 {
        self.live.saturating_add(self.trash).saturating_add(self.snapshots)
    }

    /// A few sparse files add up to 16 EiB.
    pub fn add(&mut self, other: Sizes) {
        self.live = self.live.saturating_add(other.live);
        self.trash = self.trash.saturating_add(other.trash);
        self.snapshots = self.snapshots.saturating_add(other.snapshots);
        self.written = self.written.saturating_add(other.written);
        self.live_inodes += other.live_inodes;
    }

    pub fn share(self, id: u64, path: String) -> pb::UsageShare {
        let Sizes { live, trash, snapshots, live_inodes, .. } = self;
        pb::UsageShare { id, path, live_bytes: live, trash_bytes: trash, snapshot_bytes: snapshots, live_inodes }
    }
}

pub(super) struct Sums<'a> {
    recent: BTreeMap<u64, Sizes>,
    sorter: Sorter<&'a dyn Scratch, [u64; 6]>,
}

impl<'a> Sums<'a> {
    pub fn new(scratch: &'a dyn Scratch) -> Sums<'a> {
        Sums { recent: BTreeMap::new(), sorter: Sorter::new(scratch) }
    }

    pub fn add(&mut self, number: u64, sizes: Sizes) -> Result<(), StoreError> {
        self.recent.entry(number).or_default().add(sizes);
        if self.recent.len() < RECENT_MAX { Ok(()) } else { self.spill() }
    }

    fn spill(&mut self) -> Result<(), StoreError> {
        for (number, Sizes { live, trash, snapshots, written, live_inodes }) in std::mem::take(&mut self.recent) {
            self.sorter.push([number, live, trash, snapshots, written, live_inodes])?;
        }
        Ok(())
    }

    /// Visits each number once, ascending.
    pub fn each(mut self, mut visit: impl FnMut(u64, Sizes) -> Result<(), StoreError>) -> Result<(), StoreError> {
        self.spill()?;
        let mut sorted = self.sorter.sorted()?;
        let mut sum = Sizes::default();
        while let Some([number, live, trash, snapshots, written, live_inodes]) = sorted.pop()? {
            sum.add(Sizes { live, trash, snapshots, written, live_inodes });
            if sorted.peek().is_none_or(|next| next[0] != number) {
                visit(number, std::mem::take(&mut sum))?;
            }
        }
        Ok(())
    }
}

/// The largest of many sums.
pub(super) struct Largest {
    count_max: usize,
    all: Vec<(u64, Sizes)>,
}

impl Largest {
    pub fn new(count_max: usize) -> Largest {
        Largest { count_max, all: Vec::new() }
    }

    pub fn offer(&mut self, number: u64, sizes: Sizes) {
        self.all.push((number, sizes));
        if self.all.len() > 2 * self.count_max {
            self.trim();
        }
    }

    fn trim(&mut self) {
        self.all.sort_by_key(|(_, sizes)| std::cmp::Reverse((sizes.total(), sizes.live_inodes)));
        self.all.truncate(self.count_max);
    }

    /// The largest first.
    pub fn sorted(mut self) -> Vec<(u64, Sizes)> {
        self.trim();
        self.all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::invariants::sorter::InMemory;

    #[test]
    fn more_numbers_than_fit_into_memory_each_get_one_sum() {
        let scratch = InMemory::new(4096);
        let mut sums = Sums::new(&scratch);
        let numbers = 0..RECENT_MAX as u64 + 10;
        for number in numbers.clone().chain(numbers.clone()) {
            sums.add(number, Sizes { live: number, ..Sizes::default() }).expect("adds");
            assert!(sums.recent.len() < RECENT_MAX);
        }
        let mut found = Vec::new();
        let gather = |number, sizes: Sizes| {
            found.push((number, sizes.live));
            Ok(())
        };
        sums.each(gather).expect("reads");
        assert!(found.into_iter().eq(numbers.map(|number| (number, 2 * number))));
    }
}
