//! Pure: the bounded table of the client. When it is full, it forgets the least recently used entry that is not in use.

use lru::LruCache;
use std::borrow::Borrow;
use std::hash::Hash;
use std::panic::UnwindSafe;

/// An entry weighs 1 unless it is inserted with a weight. `MAX` is the weight that a default table holds.
pub struct Lru<K, V, const MAX: usize = 0> {
    entries: LruCache<K, (V, usize)>,
    weight: usize,
    weight_max: usize,
    is_in_use: fn(&V) -> bool,
}

impl<K: Hash + Eq, V, const MAX: usize> Default for Lru<K, V, MAX> {
    fn default() -> Self {
        Lru::new(MAX)
    }
}

// As a `HashMap` is. Released types contain such tables.
impl<K: UnwindSafe, V: UnwindSafe, const MAX: usize> UnwindSafe for Lru<K, V, MAX> {}

impl<K, V, const MAX: usize> std::fmt::Debug for Lru<K, V, MAX> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "Lru({} of {})", self.weight, self.weight_max)
    }
}

impl<K: Hash + Eq, V, const MAX: usize> Lru<K, V, MAX> {
    pub fn new(weight_max: usize) -> Self {
        Lru::sparing(weight_max, |_| false)
    }

    /// An entry that is in use at its turn stays for another round, and weighs nothing from then on.
    pub fn sparing(weight_max: usize, is_in_use: fn(&V) -> bool) -> Self {
        Lru { entries: LruCache::unbounded(), weight: 0, weight_max, is_in_use }
    }

    /// Counts as a use, unlike `peek`.
    pub fn get<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.entries.get_mut(key).map(|(value, _)| value)
    }

    pub fn peek(&self, key: &K) -> Option<&V> {
        self.entries.peek(key).map(|(value, _)| value)
    }

    pub fn peek_mut(&mut self, key: &K) -> Option<&mut V> {
        self.entries.peek_mut(key).map(|(value, _)| value)
    }

    pub fn get_or(&mut self, key: K, make: impl FnOnce() -> V) -> &mut V {
        if !self.entries.contains(&key) {
            self.make_room(1, drop);
            self.weight += 1;
        }
        &mut self.entries.get_or_insert_mut(key, || (make(), 1)).0
    }

    pub fn get_or_default(&mut self, key: K) -> &mut V
    where
        V: Default,
    {
        self.get_or(key, V::default)
    }

    pub fn insert(&mut self, key: K, value: V) {
        self.insert_weighed(key, value, 1);
    }

    /// Returns the entries that had to go. The new one stays even if it alone is too heavy.
    pub fn insert_weighed(&mut self, key: K, value: V, weight: usize) -> Vec<(K, V)> {
        let mut gone = Vec::new();
        self.remove(&key);
        self.make_room(weight, |entry| gone.push(entry));
        self.weight += weight;
        self.entries.put(key, (value, weight));
        gone
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (value, weight) = self.entries.pop(key)?;
        self.weight -= weight;
        Some(value)
    }

    pub fn clear(&mut self) {
        self.entries.clear();
        self.weight = 0;
    }

    pub fn weight_max(&self) -> usize {
        self.weight_max
    }

    /// Returns the entries that had to go.
    pub fn resize(&mut self, weight_max: usize) -> Vec<(K, V)> {
        let mut gone = Vec::new();
        self.weight_max = weight_max;
        self.make_room(0, |entry| gone.push(entry));
        gone
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.entries.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.entries.iter().map(|(_, (value, _))| value)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.entries.iter_mut().map(|(key, (value, _))| (key, value))
    }

    fn make_room(&mut self, room: usize, mut forget: impl FnMut((K, V))) {
        while self.weight > self.weight_max.saturating_sub(room)
            && let Some((key, (value, weight))) = self.entries.pop_lru()
        {
            self.weight -= weight;
            if (self.is_in_use)(&value) {
                self.entries.put(key, (value, 0));
            } else {
                forget((key, value));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_entries_go_until_the_new_one_fits() {
        let mut table = Lru::<char, (), 10>::default();
        for key in ['a', 'b', 'c', 'c'] {
            assert_eq!(table.insert_weighed(key, (), 3), []);
        }
        assert!(table.get(&'a').is_some() && table.peek(&'b').is_some());
        assert_eq!(table.insert_weighed('d', (), 5), [('b', ()), ('c', ())]);
        assert_eq!(table.resize(5), [('a', ())]);
        assert_eq!(table.insert_weighed('e', (), 99), [('d', ())]);
    }

    #[test]
    fn entries_in_use_stay_beside_a_full_table_and_go_after_their_use() {
        let mut table: Lru<u32, bool> = Lru::sparing(10, |is_in_use| *is_in_use);
        (0..1_000).for_each(|key| *table.get_or_default(key) = key < 500);
        assert!((0..1_000).all(|key| table.peek(&key).is_some() != (500..990).contains(&key)));
        table.iter_mut().for_each(|(_, is_in_use)| *is_in_use = false);
        (1_000..1_011).for_each(|key| table.insert(key, false));
        assert_eq!(table.values().count(), 10);
    }
}
