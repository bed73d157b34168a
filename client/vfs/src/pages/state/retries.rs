//! Pure: tells the zeros of a program from those of the kernel, by the retries of a write.
//!
//! Invariant: the kernel clears each tail at most once. So of more equal attempts than tails, one was intact.

use super::Write;
use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hasher};

/// So many refused writes of one file are remembered. An older one begins again.
const REFUSED_MAX: usize = 1024;

/// Names a tail, however many replies show its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TailId {
    /// How often other clients had shortened the file.
    pub shortenings: u64,
    pub start: u64,
}

/// The attempts of one write that arrived with equal bytes.
#[derive(Debug)]
struct Attempts {
    write: Write,
    hash: u64,
    count: usize,
    /// The tails that may have cleared any of them.
    tails: BTreeSet<TailId>,
}

/// The refused writes of one file, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Retries(VecDeque<Attempts>);

impl Retries {
    /// Counts an attempt that these tails may have cleared. Returns whether its bytes are the program's.
    pub fn is_intact(&mut self, write: &Write, bytes: &[u8], tails: Vec<TailId>) -> bool {
        let index = self.0.iter().position(|attempts| attempts.write == *write);
        let earlier = index.and_then(|index| self.0.remove(index));
        if tails.is_empty() {
            return true;
        }
        let hash = hash_of(bytes);
        let none = Attempts { write: write.clone(), hash, count: 0, tails: BTreeSet::new() };
        let mut attempts = earlier.filter(|attempts| attempts.hash == hash).unwrap_or(none);
        attempts.count += 1;
        attempts.tails.extend(tails);
        if attempts.count > attempts.tails.len() {
            return true;
        }
        if self.0.len() == REFUSED_MAX {
            self.0.pop_front();
        }
        self.0.push_back(attempts);
        false
    }
}

fn hash_of(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::super::Route;
    use super::*;

    fn accepts(retries: &mut Retries, thread: u32, bytes: [u8; 2]) -> bool {
        let write = Write { thread, route: Route::Pages, range: 0..2, appends: false };
        retries.is_intact(&write, &bytes, vec![TailId { shortenings: 1, start: 1 }])
    }

    #[test]
    fn a_retry_has_the_same_thread_and_the_same_bytes() {
        let mut retries = Retries::default();
        assert!(!accepts(&mut retries, 1, [7, 0]));
        assert!(!accepts(&mut retries, 2, [7, 0]));
        assert!(!accepts(&mut retries, 1, [8, 0]));
        assert!(accepts(&mut retries, 2, [7, 0]));
        assert!(accepts(&mut retries, 1, [8, 0]));
        assert!(retries.0.is_empty());
    }

    #[test]
    fn writers_that_never_retry_take_bounded_memory() {
        let mut retries = Retries::default();
        for thread in 0..2 * REFUSED_MAX as u32 {
            assert!(!accepts(&mut retries, thread, [0, 0]));
        }
        assert_eq!(retries.0.len(), REFUSED_MAX);
    }
}
