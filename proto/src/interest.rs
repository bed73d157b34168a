//! Pure: the interest of a client is a set of inode numbers. It contains every inode that the client was ever shown, so
//! the client cannot be using any other. It has a bounded size, and may therefore contain more.

use crate::{ROOT_INO, pb};
use std::ops::Range;

/// With more ranges, the two nearest ones become one.
pub const RANGES_MAX: usize = 128;

/// The first and the last number of each range. They ascend, and do not touch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interest(Vec<(u64, u64)>);

impl Default for Interest {
    fn default() -> Interest {
        Interest(vec![(ROOT_INO, ROOT_INO)])
    }
}

impl Interest {
    pub fn covers(&self, (first, last): (u64, u64)) -> bool {
        let at = self.0.partition_point(|range| range.1 < first);
        self.0.get(at).is_some_and(|range| range.0 <= first && last <= range.1)
    }

    pub fn add(&mut self, (first, last): (u64, u64)) {
        if first > last {
            return;
        }
        let from = self.0.partition_point(|range| range.1.saturating_add(1) < first);
        let to = self.0.partition_point(|range| range.0 <= last.saturating_add(1));
        let joined = self.0[from..to].iter().fold((first, last), |all, one| (all.0.min(one.0), all.1.max(one.1)));
        self.0.splice(from..to, [joined]);
        if self.0.len() > RANGES_MAX
            && let Some(at) = (1..self.0.len()).min_by_key(|at| self.0[*at].0 - self.0[at - 1].1)
        {
            self.0[at - 1].1 = self.0.remove(at).1;
        }
    }

    /// The places of the items whose inodes are in the set. The items are sorted by `ino`.
    pub fn among<'a, T>(&'a self, items: &'a [T], ino: fn(&T) -> u64) -> impl Iterator<Item = Range<usize>> + 'a {
        let (lowest, highest) = (items.first().map_or(u64::MAX, ino), items.last().map_or(0, ino));
        let ranges = self.0[self.0.partition_point(|range| range.1 < lowest)..].iter();
        ranges.take_while(move |range| range.0 <= highest).map(move |(first, last)| {
            items.partition_point(|item| ino(item) < *first)..items.partition_point(|item| ino(item) <= *last)
        })
    }

    pub fn to_wire(&self) -> pb::Interest {
        pb::Interest { bounds: self.0.iter().flat_map(|(first, last)| [*first, *last]).collect() }
    }

    /// None: it is malformed.
    pub fn ranges_of(wire: &pb::Interest) -> Option<Vec<(u64, u64)>> {
        let (ranges, rest) = wire.bounds.as_chunks::<2>();
        let is_sound = rest.is_empty() && ranges.len() <= RANGES_MAX && wire.bounds.is_sorted();
        is_sound.then(|| ranges.iter().map(|[first, last]| (*first, *last)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_that_was_added_is_ever_lost_and_the_size_is_bounded() {
        let (mut interest, mut added, mut seed) = (Interest::default(), vec![ROOT_INO], 1u64);
        for round in 0..2000 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let first = (seed >> 33) % 100_000 + 2;
            interest.add((first, first + round % 3));
            added.extend(first..=first + round % 3);
            assert!(interest.0.len() <= RANGES_MAX && interest.0.is_sorted_by(|one, next| one.1 + 1 < next.0));
        }
        added.sort_unstable();
        assert_eq!(interest.among(&added, |ino| *ino).flatten().count(), added.len());
        let newest = added[added.len() - 1];
        assert!(!interest.covers((newest + 1, newest + 1)), "later inodes are never in it");
        assert_eq!(Interest::ranges_of(&interest.to_wire()), Some(interest.0));
    }

    #[test]
    fn a_small_set_is_exact() {
        let mut interest = Interest::default();
        [(7, 7), (9, 12), (8, 8), (20, 19), (u64::MAX, u64::MAX)].into_iter().for_each(|range| interest.add(range));
        assert_eq!(interest.0, [(1, 1), (7, 12), (u64::MAX, u64::MAX)]);
        assert_eq!(interest.among(&[2, 7, 7, 12, 13], |ino| *ino).flatten().collect::<Vec<_>>(), [1, 2, 3]);
        assert!(interest.covers((8, 12)) && !interest.covers((8, 13)));
    }

    #[test]
    fn bounds_that_are_odd_unsorted_or_too_many_are_refused() {
        for bounds in [vec![1], vec![2, 1], (0..=2 * RANGES_MAX as u64 + 1).collect()] {
            assert_eq!(Interest::ranges_of(&pb::Interest { bounds }), None);
        }
    }
}
