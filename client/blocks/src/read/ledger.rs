//! Pure: the prefetches that no program has used yet, within one budget of bytes. A prefetch never pushes out another
//! one that a reader still moves towards.

use crate::cache::BlockId;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::time::Duration;

/// Prefetches at one time. Each has a task.
const ENTRIES_MAX: usize = 4096;
/// A prefetch may be pushed out if its reader has used later ones, and it is so old.
const PASSED_AFTER: Duration = Duration::from_secs(1);
/// The same if its reader has done nothing for so long.
const IDLE_AFTER: Duration = Duration::from_secs(3);
/// After so long, both kinds go without need.
const EXPIRED_AFTER: Duration = Duration::from_secs(30);

/// A block, and where the prefetched bytes begin and end in it.
pub type Key = (BlockId, u32, u32);

/// What a prefetch was made for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bet {
    /// Names the reader. Its prefetches are used about in their order.
    pub reader: u64,
    /// The place of the bytes in the reader's file.
    pub range: Range<u64>,
}

pub struct Entry<T> {
    pub bet: Bet,
    pub number: u64,
    made: Duration,
    /// A program waits for it.
    pub is_wanted: bool,
    pub value: T,
}

#[derive(Default)]
struct Reader {
    /// None: it has closed its file.
    active: Option<Duration>,
    /// Its newest prefetch that was used.
    reached: u64,
    entries: usize,
}

pub struct Ledger<T> {
    bytes_max: u64,
    bytes: u64,
    entries: BTreeMap<Key, Entry<T>>,
    readers: HashMap<u64, Reader>,
    number: u64,
}

pub fn len_of(key: Key) -> u64 {
    u64::from(key.2 - key.1)
}

impl<T> Ledger<T> {
    pub fn new(bytes_max: u64) -> Self {
        Ledger { bytes_max, bytes: 0, entries: BTreeMap::new(), readers: HashMap::new(), number: 0 }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The prefetch that has this range of a block.
    pub fn find(&self, id: BlockId, range: &Range<u32>) -> Option<Key> {
        let mut before = self.entries.range((id, 0, 0)..=(id, range.start, u32::MAX)).map(|(key, _)| *key);
        before.find(|key| key.2 >= range.end)
    }

    pub fn keys_of(&self, id: BlockId) -> Vec<Key> {
        self.entries.range((id, 0, 0)..=(id, u32::MAX, u32::MAX)).map(|(key, _)| *key).collect()
    }

    pub fn get(&mut self, key: Key) -> Option<&mut Entry<T>> {
        self.entries.get_mut(&key)
    }

    /// The prefetches that must go for a new one of `len` bytes. None: there is no room.
    pub fn room_for(&self, len: u64, now: Duration) -> Option<Vec<Key>> {
        let mut lacking = (self.bytes + len).saturating_sub(self.bytes_max);
        if lacking == 0 && self.entries.len() < ENTRIES_MAX {
            return Some(Vec::new());
        }
        let mut gone = Vec::new();
        for key in self.left_behind(now, PASSED_AFTER, IDLE_AFTER) {
            gone.push(key);
            lacking = lacking.saturating_sub(len_of(key));
            if lacking == 0 {
                return Some(gone);
            }
        }
        None
    }

    pub fn expired(&self, now: Duration) -> Vec<Key> {
        let mut keys = self.left_behind(now, EXPIRED_AFTER, EXPIRED_AFTER);
        keys.retain(|key| now >= self.entries[key].made + EXPIRED_AFTER);
        keys
    }

    /// Oldest first.
    fn left_behind(&self, now: Duration, passed: Duration, idle: Duration) -> Vec<Key> {
        let is_left = |entry: &Entry<T>| {
            let reader = &self.readers[&entry.bet.reader];
            let is_passed = entry.number < reader.reached && now >= entry.made + passed;
            !entry.is_wanted && (is_passed || reader.active.is_none_or(|active| now >= active + idle))
        };
        let mut left: Vec<_> = self.entries.iter().filter(|(_, entry)| is_left(entry)).collect();
        left.sort_unstable_by_key(|(_, entry)| entry.number);
        left.into_iter().map(|(key, _)| *key).collect()
    }

    /// Adds a prefetch that `find` does not know, after room was made. `value` gets its number.
    pub fn insert(&mut self, key: Key, bet: Bet, now: Duration, value: impl FnOnce(u64) -> T) {
        self.number += 1;
        self.bytes += len_of(key);
        let reader = self.readers.entry(bet.reader).or_default();
        (reader.active, reader.entries) = (Some(now), reader.entries + 1);
        let (number, value) = (self.number, value(self.number));
        self.entries.insert(key, Entry { bet, number, made: now, is_wanted: false, value });
    }

    /// A program reads the bytes of a prefetch.
    pub fn want(&mut self, key: Key, now: Duration) -> Option<&mut Entry<T>> {
        let entry = self.entries.get_mut(&key)?;
        let reader = self.readers.get_mut(&entry.bet.reader)?;
        (reader.active, reader.reached) = (Some(now), reader.reached.max(entry.number));
        entry.is_wanted = true;
        Some(entry)
    }

    /// `active`: when the reader has last read. None: it has closed its file.
    pub fn note(&mut self, reader: u64, active: Option<Duration>) {
        self.readers.entry(reader).and_modify(|reader| reader.active = active);
    }

    pub fn remove(&mut self, key: Key) -> Option<Entry<T>> {
        let entry = self.entries.remove(&key)?;
        self.bytes -= len_of(key);
        let reader = self.readers.get_mut(&entry.bet.reader)?;
        reader.entries -= 1;
        if reader.entries == 0 {
            self.readers.remove(&entry.bet.reader);
        }
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(index: u32) -> Key {
        (BlockId { slice_id: 1, index }, 0, 100)
    }

    fn at(second: u64) -> Duration {
        Duration::from_secs(second)
    }

    /// Prefetches 0 and 1 are of reader 0, and 2 and 3 of reader 1.
    fn full() -> Ledger<()> {
        let mut ledger = Ledger::new(400);
        for index in 0..4 {
            assert_eq!(ledger.room_for(100, at(0)), Some(Vec::new()));
            ledger.insert(key(index), Bet { reader: u64::from(index / 2), range: 0..100 }, at(0), drop);
        }
        ledger
    }

    #[test]
    fn prefetches_of_slow_readers_stay_and_those_of_readers_that_are_gone_make_room() {
        let mut ledger = full();
        (0..2).for_each(|reader| ledger.note(reader, Some(at(99))));
        assert_eq!((ledger.room_for(1, at(100)), ledger.expired(at(100))), (None, Vec::new()));
        ledger.note(1, None);
        assert_eq!(ledger.room_for(150, at(100)), Some(vec![key(2), key(3)]));
        assert_eq!(ledger.room_for(201, at(100)), None);
        assert_eq!(ledger.room_for(1, at(110)), Some(vec![key(0)]));
        assert_eq!(ledger.expired(at(200)).len(), 4);
    }

    #[test]
    fn a_prefetch_that_its_reader_has_passed_makes_room_and_one_that_is_wanted_never() {
        let mut ledger = full();
        ledger.want(key(3), at(0));
        assert_eq!(ledger.room_for(1, at(0)), None);
        assert_eq!(ledger.room_for(1, at(2)), Some(vec![key(2)]));
        assert_eq!(ledger.expired(at(200)), [key(0), key(1), key(2)]);
        assert!((0..4).all(|index| ledger.remove(key(index)).is_some()));
        assert!(ledger.bytes() == 0 && ledger.readers.is_empty());
    }
}
