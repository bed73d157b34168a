//! Pure: a map from inode numbers with a bounded size. It forgets in two generations, and never forgets an entry in
//! use.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

/// A value that must not be forgotten while it is in use.
pub trait InUse {
    fn is_in_use(&self) -> bool;
}

#[derive(Debug)]
pub struct Generations<V> {
    young: HashMap<u64, V>,
    old: HashMap<u64, V>,
    /// Entries that may be remembered beside those in use: this many at least, twice as many at most.
    unused_max: usize,
    /// `young` becomes `old` at this size.
    young_max: usize,
}

impl<V: Default + InUse> Generations<V> {
    pub fn new(unused_max: usize) -> Generations<V> {
        Generations { young: HashMap::new(), old: HashMap::new(), unused_max, young_max: unused_max }
    }

    pub fn get(&self, ino: u64) -> Option<&V> {
        self.young.get(&ino).or_else(|| self.old.get(&ino))
    }

    pub fn get_mut(&mut self, ino: u64) -> Option<&mut V> {
        match self.young.get_mut(&ino) {
            None => self.old.get_mut(&ino),
            found => found,
        }
    }

    /// The entry of an inode. It is new where nothing was known, and counts as recently used.
    pub fn entry(&mut self, ino: u64) -> &mut V {
        if self.young.len() >= self.young_max && !self.young.contains_key(&ino) {
            self.forget_unused();
        }
        match self.young.entry(ino) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(self.old.remove(&ino).unwrap_or_default()),
        }
    }

    fn forget_unused(&mut self) {
        let oldest = std::mem::replace(&mut self.old, std::mem::take(&mut self.young));
        self.young.extend(oldest.into_iter().filter(|(_, value)| value.is_in_use()));
        self.young_max = self.young.len() + self.unused_max;
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (u64, &mut V)> {
        self.young.iter_mut().chain(&mut self.old).map(|(ino, value)| (*ino, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default)]
    struct Value {
        in_use: bool,
        number: u64,
    }

    impl InUse for Value {
        fn is_in_use(&self) -> bool {
            self.in_use
        }
    }

    #[test]
    fn unused_entries_are_bounded_and_those_in_use_stay() {
        let mut values = Generations::<Value>::new(100);
        for ino in 0..10_000 {
            *values.entry(ino) = Value { in_use: ino % 100 == 0, number: ino };
        }
        assert!((0..10_000).step_by(100).all(|ino| values.get(ino).is_some_and(|value| value.number == ino)));
        assert!(values.iter_mut().filter(|(_, value)| !value.in_use).count() <= 200);
        assert!(values.get(9_999).is_some() && values.get(9_901).is_some(), "the newest are known");
    }

    #[test]
    fn an_entry_that_is_asked_for_again_stays() {
        let mut values = Generations::<Value>::new(100);
        for ino in 0..10_000 {
            values.entry(ino);
            values.entry(7).number = 7;
        }
        assert!(values.get_mut(7).is_some_and(|value| value.number == 7));
    }
}
