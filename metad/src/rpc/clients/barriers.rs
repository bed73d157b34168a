//! Pure: the recalls that are not confirmed, and the answers that wait for them. An answer waits as long as its volume
//! has an open recall with the same or a lower log index.

use std::collections::BTreeMap;

/// Stands for all volumes: an answer that names no volume waits for the recalls of each.
pub const ANY_VOLUME: u32 = 0;

struct Barrier<T> {
    /// How many recalls of each log index are open. Never empty.
    open: BTreeMap<u64, usize>,
    /// By log index.
    held: BTreeMap<u64, Vec<T>>,
}

pub struct Barriers<T> {
    by_volume: BTreeMap<u32, Barrier<T>>,
    /// The highest log index of an answer that has passed, at once or after a wait.
    pub newest_passed: u64,
}

impl<T> Default for Barriers<T> {
    fn default() -> Self {
        Barriers { by_volume: BTreeMap::new(), newest_passed: 0 }
    }
}

impl<T> Barriers<T> {
    /// The log index from which on the answers of a volume wait.
    pub fn first(&self, volume: u32) -> u64 {
        self.by_volume.get(&volume).and_then(|barrier| barrier.open.keys().next().copied()).unwrap_or(u64::MAX)
    }

    pub fn open(&mut self, volume: u32, index: u64) {
        for volume in [volume, ANY_VOLUME] {
            let new = || Barrier { open: BTreeMap::new(), held: BTreeMap::new() };
            *self.by_volume.entry(volume).or_insert_with(new).open.entry(index).or_default() += 1;
        }
    }

    /// Undoes one `open`, and sends the answers that have no reason to wait any more.
    pub fn close(&mut self, volume: u32, index: u64, mut send: impl FnMut(T)) {
        for volume in [volume, ANY_VOLUME] {
            let Some(Barrier { open, held }) = self.by_volume.get_mut(&volume) else { continue };
            match open.get_mut(&index) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(open.remove(&index)),
            }
            let first = open.keys().next().copied();
            while let Some(answers) = held.first_entry().filter(|at| first.is_none_or(|first| *at.key() < first)) {
                self.newest_passed = self.newest_passed.max(*answers.key());
                answers.remove().into_iter().for_each(&mut send);
            }
            if first.is_none() {
                self.by_volume.remove(&volume);
            }
        }
    }

    /// Keeps an answer that must wait. Returns any other.
    pub fn pass(&mut self, volume: u32, index: u64, answer: T) -> Option<T> {
        let first = self.first(volume);
        let Some(barrier) = self.by_volume.get_mut(&volume).filter(|_| index >= first) else {
            self.newest_passed = self.newest_passed.max(index);
            return Some(answer);
        };
        barrier.held.entry(index).or_default().push(answer);
        None
    }
}
