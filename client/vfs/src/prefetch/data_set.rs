//! Pure: notices an epoch over a data set: many files that are read whole, in no order. Then the other files of their
//! directories are worth fetching to the disk, as long as the readers go on and have paid for it.

use holdfast_common::Ino;
use std::collections::{HashMap, VecDeque};
use std::time::Duration;

/// So many files make an epoch.
const FILES_MIN: u64 = 128;
/// So many of them make a directory a part of the data set.
const FILES_A_DIR: u32 = 2;
const DIRS_MAX: usize = 1 << 16;
/// Bytes that may be fetched for each one that was read.
const STAKE: u64 = 32;
/// Fetching pauses when no file was read for so long.
const PAUSES_AFTER: Duration = Duration::from_secs(2);
/// Then the epoch is over.
const ENDS_AFTER: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    Go,
    Wait,
    End,
}

#[derive(Debug, Default)]
pub struct DataSet {
    files: u64,
    read_bytes: u64,
    fetched_bytes: u64,
    read_at: Duration,
    dirs: HashMap<Ino, u32>,
    due: VecDeque<Ino>,
    is_fetching: bool,
}

impl DataSet {
    /// A file was read whole, and in no order. True: begin to call `next_dir`, until it returns None.
    pub(crate) fn on_whole(&mut self, dir: Ino, size: u64, now: Duration) -> bool {
        if now >= self.read_at + ENDS_AFTER {
            *self = DataSet { is_fetching: self.is_fetching, ..DataSet::default() };
        }
        (self.files, self.read_bytes, self.read_at) = (self.files + 1, self.read_bytes.saturating_add(size), now);
        if self.dirs.len() < DIRS_MAX || self.dirs.contains_key(&dir) {
            let count = self.dirs.entry(dir).or_default();
            *count = count.saturating_add(1);
            self.due.extend((*count == FILES_A_DIR).then_some(dir));
        }
        self.files >= FILES_MIN && !self.due.is_empty() && !std::mem::replace(&mut self.is_fetching, true)
    }

    pub(crate) fn next_dir(&mut self) -> Option<Ino> {
        let dir = if self.files >= FILES_MIN { self.due.pop_front() } else { None };
        self.is_fetching = dir.is_some();
        dir
    }

    /// Whether a file may be fetched now. Half of the cache is left for what else it has.
    pub fn turn(&mut self, size: u64, cache_bytes: u64, now: Duration) -> Turn {
        let fetched = self.fetched_bytes.saturating_add(size);
        if now >= self.read_at + ENDS_AFTER || self.files < FILES_MIN || fetched > cache_bytes / 2 {
            self.due.clear();
            return Turn::End;
        }
        if now >= self.read_at + PAUSES_AFTER || fetched / STAKE > self.read_bytes {
            return Turn::Wait;
        }
        self.fetched_bytes = fetched;
        Turn::Go
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_data_set_is_fetched_only_while_it_is_read_and_as_far_as_it_fits() {
        let (mut set, now) = (DataSet::default(), Duration::from_secs(100));
        set.on_whole(Ino::new(9), 100, now);
        let begins: Vec<u64> = (1..200).filter(|number| set.on_whole(Ino::new(1 + number % 2), 100, now)).collect();
        assert_eq!(begins, [FILES_MIN - 1]);
        assert_eq!([set.next_dir(), set.next_dir(), set.next_dir()], [Some(Ino::new(2)), Some(Ino::new(1)), None]);
        assert_eq!(set.turn(100, u64::MAX, now + PAUSES_AFTER), Turn::Wait);
        assert_eq!(set.turn(100, 150, now), Turn::End);
        let fetched = std::iter::repeat_with(|| set.turn(100, u64::MAX, now)).take_while(|turn| *turn == Turn::Go);
        assert_eq!(fetched.count() as u64, 200 * STAKE);
        assert_eq!(set.turn(100, u64::MAX, now + ENDS_AFTER), Turn::End);
    }
}
