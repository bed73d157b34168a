//! Pure: a set of offsets in a file, as ranges that neither overlap nor touch.

use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Debug, Default)]
pub struct Ranges {
    /// The end of each range, by its start.
    ends: BTreeMap<u64, u64>,
    bytes: u64,
}

impl Ranges {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn count(&self) -> usize {
        self.ends.len()
    }

    /// Those that overlap or touch `range`, the last one first.
    fn near(&self, range: &Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let start = range.start;
        self.ends.range(..=range.end).rev().map(|(start, end)| *start..*end).take_while(move |near| near.end >= start)
    }

    /// The parts of `range` that are in the set, the last one first.
    pub fn within(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let near = self.ends.range(..range.end).rev().map(|(start, end)| *start..*end);
        near.map_while(move |near| crate::layout::overlap(&near, &range))
    }

    /// Returns the range that has `range` now.
    pub fn insert(&mut self, range: Range<u64>) -> Range<u64> {
        let join = |all: Range<u64>, near: Range<u64>| all.start.min(near.start)..all.end.max(near.end);
        let joined = self.near(&range).fold(range.clone(), join);
        self.remove(&joined);
        self.add(joined.clone());
        joined
    }

    pub fn remove(&mut self, range: &Range<u64>) {
        for near in self.near(range).collect::<Vec<_>>() {
            self.ends.remove(&near.start);
            self.bytes -= near.end - near.start;
            self.add(near.start..range.start);
            self.add(range.end..near.end);
        }
    }

    fn add(&mut self, range: Range<u64>) {
        if !range.is_empty() {
            self.bytes += range.end - range.start;
            self.ends.insert(range.start, range.end);
        }
    }

    /// The parts of `range` that are not in the set, in order.
    pub fn gaps(&self, range: Range<u64>) -> Vec<Range<u64>> {
        let (mut gaps, mut end) = (Vec::new(), range.end);
        for near in self.near(&range) {
            gaps.push(near.end..end);
            end = near.start;
        }
        gaps.push(range.start..end);
        gaps.into_iter().rev().filter(|gap| !gap.is_empty()).collect()
    }

    /// The bytes of the gaps between ranges that are at most `len_max` long: before an offset, and behind it.
    pub fn holes(&self, len_max: u64, offset: u64) -> (u64, u64) {
        let gaps = self.ends.values().zip(self.ends.keys().skip(1)).filter(|(start, end)| *end - *start <= len_max);
        gaps.fold((0, 0), |(before, behind), (start, end)| match *start < offset {
            true => (before + end - start, behind),
            false => (before, behind + end - start),
        })
    }

    /// The bytes of all blocks that have a part of the set.
    pub fn bytes_of_blocks(&self, block_bytes: u64) -> u64 {
        let mut count = 0;
        let mut next_block: u64 = 0;
        for (start, end) in &self.ends {
            let end_block = end.div_ceil(block_bytes);
            count += end_block - next_block.max(start / block_bytes);
            next_block = end_block;
        }
        count * block_bytes
    }

    /// How many of its ranges overlap or touch `range`.
    pub fn count_in(&self, range: &Range<u64>) -> usize {
        self.near(range).count()
    }

    /// How many bytes of `range` are in the set.
    pub fn bytes_in(&self, range: &Range<u64>) -> u64 {
        self.near(range).map(|near| near.end.min(range.end).saturating_sub(near.start.max(range.start))).sum()
    }
}

impl FromIterator<Range<u64>> for Ranges {
    fn from_iter<I: IntoIterator<Item = Range<u64>>>(all: I) -> Ranges {
        let mut ranges = Ranges::default();
        all.into_iter().for_each(|range| _ = ranges.insert(range));
        ranges
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn ranges_agree_with_a_set_of_offsets() {
        let (mut random, mut ranges, mut model) =
            (rand::rngs::StdRng::seed_from_u64(1), Ranges::default(), [false; 80]);
        for _ in 0..5000 {
            let start = random.random_range(0..70);
            let (range, inserts) = (start..start + random.random_range(1..10), random.random());
            let absent: Vec<u64> = range.clone().filter(|at| !model[*at as usize]).collect();
            assert_eq!(ranges.gaps(range.clone()).into_iter().flatten().collect::<Vec<_>>(), absent);
            assert_eq!(ranges.bytes_in(&range), range.end - range.start - absent.len() as u64);
            model[range.start as usize..range.end as usize].fill(inserts);
            if inserts {
                ranges.insert(range);
            } else {
                ranges.remove(&range);
            }
            assert_eq!(ranges.bytes(), model.iter().filter(|is_in| **is_in).count() as u64);
            assert_eq!(ranges.bytes_of_blocks(4), 4 * model.chunks(4).filter(|of| of.contains(&true)).count() as u64);
            assert_eq!(ranges.count(), model.split(|is_in| !is_in).filter(|run| !run.is_empty()).count());
        }
    }
}
