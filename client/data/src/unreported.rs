//! The inodes with a loss that no fsync has reported yet, open or closed. The hand-over state has a copy of the set.
//!
//! Invariant: the bound on memory never drops an inode. Neighbouring ranges of inode numbers are merged instead, so an
//! intact file between two damaged ones may fail an fsync too.

use holdfast_common::Ino;
use holdfast_notes::{Edit, Found, Key, Notes, kinds};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// About 2 MiB.
const RANGES_MAX: usize = 64 * 1024;

/// Disjoint ranges of inode numbers, as the notes have them: the last number of each, by its first.
type Ranges = BTreeMap<u64, u64>;

pub struct Unreported {
    ranges: Mutex<Ranges>,
    notes: Notes,
}

fn key(first: u64, last: u64) -> Key {
    (first, last - first)
}

fn range_with(ranges: &Ranges, ino: u64) -> Option<(u64, u64)> {
    let (&first, &last) = ranges.range(..=ino).next_back()?;
    (ino <= last).then_some((first, last))
}

impl Unreported {
    pub fn new(notes: Notes) -> Unreported {
        Unreported { ranges: Mutex::default(), notes }
    }

    /// Takes over the set of an earlier process.
    pub fn resume(&self, found: &Found) {
        let mut ranges = self.ranges.lock();
        for ((first, further_count), _) in found.all::<kinds::Unsynced>() {
            ranges.insert(first, first.saturating_add(further_count));
        }
    }

    pub fn insert(&self, ino: Ino) {
        let ino = ino.get();
        let mut ranges = self.ranges.lock();
        if range_with(&ranges, ino).is_none() {
            self.make_room(&mut ranges);
        }
        // A merged range may include it now.
        if range_with(&ranges, ino).is_none() {
            ranges.insert(ino, ino);
            self.notes.put(key(ino, ino), &kinds::Unsynced {});
        }
    }

    /// Returns whether the inode was in the set. If so, `also` changes the hand-over state in the same atomic edit.
    pub fn remove(&self, ino: Ino, also: impl FnOnce(&mut Edit)) -> bool {
        let ino = ino.get();
        let mut ranges = self.ranges.lock();
        if range_with(&ranges, ino).is_some_and(|(first, last)| first < ino && ino < last) {
            self.make_room(&mut ranges);
        }
        let Some((first, last)) = range_with(&ranges, ino) else { return false };
        let below = (first < ino).then(|| (first, ino - 1));
        let above = (ino < last).then(|| (ino + 1, last));
        let rest = below.into_iter().chain(above);
        ranges.remove(&first);
        ranges.extend(rest.clone());
        self.notes.edit(|edit| {
            edit.remove::<kinds::Unsynced>(key(first, last));
            rest.for_each(|(first, last)| edit.put(key(first, last), &kinds::Unsynced {}));
            also(edit);
        });
        true
    }

    /// Halves a full table by closing its smallest gaps.
    fn make_room(&self, ranges: &mut Ranges) {
        if ranges.len() < RANGES_MAX {
            return;
        }
        let neighbours = ranges.values().zip(ranges.keys().skip(1));
        let mut gaps: Vec<_> = neighbours.map(|(last, next)| (next.saturating_sub(*last), *next)).collect();
        gaps.sort_unstable();
        for (_, next) in gaps.into_iter().take(RANGES_MAX / 2) {
            let Some((&first, &last)) = ranges.range(..next).next_back() else { continue };
            let Some(end) = ranges.remove(&next) else { continue };
            ranges.insert(first, end);
            self.notes.edit(|edit| {
                edit.remove::<kinds::Unsynced>(key(first, last));
                edit.remove::<kinds::Unsynced>(key(next, end));
                edit.put(key(first, end), &kinds::Unsynced {});
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resumed(notes: &Notes) -> Unreported {
        let set = Unreported::new(notes.clone());
        set.resume(&notes.read().expect("reads"));
        set
    }

    #[test]
    fn a_full_table_forgets_no_loss_and_survives_a_hand_over() {
        let notes = Notes::create().expect("shared memory");
        let inos = (1..RANGES_MAX as u64 + 100).map(|number| Ino::new(2 * number));
        let old = resumed(&notes);
        inos.clone().for_each(|ino| old.insert(ino));
        assert!(old.ranges.lock().len() <= RANGES_MAX);
        let new = resumed(&notes);
        assert!(*new.ranges.lock() == *old.ranges.lock());
        for ino in inos {
            assert!(new.remove(ino, |_| ()), "{ino} was forgotten");
            assert!(!new.remove(ino, |_| ()), "{ino} is reported twice");
            assert!(new.ranges.lock().len() <= RANGES_MAX);
        }
    }
}
