//! Pure: the rule for readers in any order. Once a stretch of a file has cost as much as fetching all of it would, it
//! is fetched. So whatever the order, a reader loses about as much time as that fetch takes, and no more.

use crate::ranges::Ranges;
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

/// A second of waiting is worth so many bytes. A store sends ten times as many, but they are paid for, and others
/// share the line.
const BYTES_A_SECOND: f64 = 64e6;
/// Nothing else helps a reader that shuffles a file, so its waits count nearly at the speed of a store.
const SHUFFLED_WORTH: u64 = 8;
/// A byte that was read pays for so many.
const READ_WORTH: u64 = 3;
/// The shortest stretch, bytes. Each further one is twice as long.
const STRETCH_BYTES_MIN: u64 = 16 << 20;
/// The separate ranges that must have been read, and the divisor of the waits. Among many stretches, one has some by
/// chance, and a query on columns leaves a few long ones.
const OF_STRETCH: (usize, u64) = (8, 2);
const OF_FILE: (usize, u64) = (3, 1);
const WAITS_MAX: usize = 1024;

/// The bytes that a wait is worth.
pub fn worth(wait: Duration) -> u64 {
    (wait.as_secs_f64() * BYTES_A_SECOND) as u64
}

#[derive(Debug)]
struct Wait {
    offset: u64,
    /// What it is worth.
    bytes: u64,
}

/// The last waits for one file.
#[derive(Debug, Default)]
pub struct Waits {
    all: VecDeque<Wait>,
    bytes: u64,
}

impl Waits {
    /// No more is remembered than pays for the cache: what is bought beyond that would be evicted unread.
    pub fn add(&mut self, offset: u64, wait: Duration, cache_bytes: u64) {
        self.all.push_back(Wait { offset, bytes: worth(wait) });
        self.bytes += worth(wait);
        while self.bytes > cache_bytes || self.all.len() > WAITS_MAX {
            self.bytes -= self.all.pop_front().map_or(self.bytes, |wait| wait.bytes);
        }
    }

    /// What the waits pay for if their reader shuffles the file.
    pub fn worth_if_shuffled(&self) -> u64 {
        SHUFFLED_WORTH * self.bytes
    }

    /// The length of the longest stretch before or behind a read that is paid for. `read` has all that was read.
    pub fn paid(&self, read: &Ranges, at: &Range<u64>, size: u64) -> Option<u64> {
        let is_paid = |stretch: Range<u64>, (places_min, waits_divisor): (usize, u64)| {
            let waits = self.all.iter().filter(|wait| stretch.contains(&wait.offset)).map(|wait| wait.bytes);
            read.count_in(&stretch) >= places_min
                && READ_WORTH * read.bytes_in(&stretch) + waits.sum::<u64>() / waits_divisor
                    >= stretch.end - stretch.start
        };
        if is_paid(0..size, OF_FILE) {
            return Some(size);
        }
        let all = (READ_WORTH * read.bytes() + self.bytes).min(size);
        let lengths = std::iter::successors(Some(STRETCH_BYTES_MIN), |len| len.checked_mul(2));
        let beside = |len: u64| [at.end.saturating_sub(len), at.start.min(size - len)].map(|start| start..start + len);
        let paid = |len: &u64| beside(*len).into_iter().any(|stretch| is_paid(stretch, OF_STRETCH));
        lengths.take_while(|len| *len <= all).filter(paid).last()
    }
}
