//! Pure: the table of inodes that version 0.4 offered. The client itself uses `Lru`.

use holdfast_common::lru::Lru;

/// A value that must not be forgotten while it is in use.
pub trait InUse {
    fn is_in_use(&self) -> bool;
}

#[derive(Debug)]
pub struct Generations<V>(Lru<u64, V>);

impl<V: Default + InUse> Generations<V> {
    pub fn new(unused_max: usize) -> Generations<V> {
        Generations(Lru::sparing(unused_max.saturating_mul(2), V::is_in_use))
    }

    pub fn get(&self, ino: u64) -> Option<&V> {
        self.0.peek(&ino)
    }

    pub fn get_mut(&mut self, ino: u64) -> Option<&mut V> {
        self.0.peek_mut(&ino)
    }

    /// The entry of an inode. It is new where nothing was known, and counts as recently used.
    pub fn entry(&mut self, ino: u64) -> &mut V {
        self.0.get_or_default(ino)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (u64, &mut V)> {
        self.0.iter_mut().map(|(ino, value)| (*ino, value))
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
