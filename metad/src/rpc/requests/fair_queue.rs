//! Pure: a queue in which volumes take turns, and within a volume its streams. The items of one stream keep their
//! order.

use std::collections::{BTreeMap, VecDeque};

/// A volume, and a stream of it.
pub type Lane = (u32, u64);

/// Keys take turns in the order in which they came. No value is empty.
struct Ring<K, V> {
    order: VecDeque<K>,
    values: BTreeMap<K, V>,
}

impl<K, V> Default for Ring<K, V> {
    fn default() -> Self {
        Ring { order: VecDeque::new(), values: BTreeMap::new() }
    }
}

impl<K: Copy + Ord, V: Default> Ring<K, V> {
    /// A new key is the last one.
    fn entry(&mut self, key: K) -> &mut V {
        self.values.entry(key).or_insert_with(|| {
            self.order.push_back(key);
            V::default()
        })
    }

    fn first(&mut self) -> Option<&mut V> {
        self.values.get_mut(self.order.front()?)
    }

    /// Ends the turn of the first key.
    fn turn(&mut self, is_empty: bool) {
        match self.order.pop_front() {
            Some(key) if is_empty => drop(self.values.remove(&key)),
            key => self.order.extend(key),
        }
    }

    fn retain(&mut self, mut keep: impl FnMut(&mut V) -> bool) {
        self.values.retain(|_, value| keep(value));
        self.order.retain(|key| self.values.contains_key(key));
    }
}

pub struct FairQueue<T> {
    volumes: Ring<u32, Ring<u64, VecDeque<T>>>,
    len: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        FairQueue { volumes: Ring::default(), len: 0 }
    }
}

impl<T> FairQueue<T> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether a lane has an item.
    pub fn has(&self, (volume, stream): Lane) -> bool {
        self.volumes.values.get(&volume).is_some_and(|streams| streams.values.contains_key(&stream))
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.volumes.values.values().flat_map(|streams| streams.values.values()).flatten()
    }

    pub fn push(&mut self, (volume, stream): Lane, item: T) {
        self.volumes.entry(volume).entry(stream).push_back(item);
        self.len += 1;
    }

    /// Takes the item whose turn it is. If that one does not fit, it keeps its turn.
    pub(crate) fn pop_if(&mut self, fits: impl FnOnce(&T) -> bool) -> Option<T> {
        let streams = self.volumes.first()?;
        let items = streams.first()?;
        let item = items.pop_front_if(|item| fits(item))?;
        let is_empty = items.is_empty();
        streams.turn(is_empty);
        let is_empty = streams.order.is_empty();
        self.volumes.turn(is_empty);
        self.len -= 1;
        Some(item)
    }

    /// Takes items from the front of each lane, as long as they are old.
    pub(crate) fn take_old(&mut self, is_old: impl Fn(&T) -> bool) -> Vec<T> {
        let mut taken = Vec::new();
        self.volumes.retain(|streams| {
            streams.retain(|items| {
                taken.extend(std::iter::from_fn(|| items.pop_front_if(|item| is_old(item))));
                !items.is_empty()
            });
            !streams.order.is_empty()
        });
        self.len -= taken.len();
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(lanes: &[(Lane, &str)]) -> FairQueue<char> {
        let mut queue = FairQueue::default();
        lanes.iter().for_each(|(lane, items)| items.chars().for_each(|item| queue.push(*lane, item)));
        queue
    }

    fn drain(queue: &mut FairQueue<char>) -> String {
        std::iter::from_fn(|| queue.pop_if(|_| true)).collect()
    }

    #[test]
    fn volumes_take_turns_and_then_their_streams() {
        let mut queue = queue(&[((1, 1), "abcd"), ((1, 2), "AB"), ((2, 3), "123")]);
        assert_eq!(queue.pop_if(|_| false), None);
        assert_eq!((queue.len(), drain(&mut queue).as_str()), (9, "a1A2b3Bcd"));
        assert!(queue.is_empty() && queue.volumes.values.is_empty());
    }

    #[test]
    fn old_items_leave_every_lane() {
        let mut queue = queue(&[((1, 1), "12ab"), ((1, 2), "3"), ((2, 3), "4"), ((3, 4), "c")]);
        assert_eq!(queue.take_old(char::is_ascii_digit), ['1', '2', '3', '4']);
        assert_eq!([(1, 1), (1, 2), (2, 3)].map(|lane| queue.has(lane)), [true, false, false]);
        assert_eq!((queue.len(), drain(&mut queue).as_str()), (3, "acb"));
    }
}
