//! Pure: which files of a disk cache go when it is full. What was read again after it was cached stays longest, so one
//! backup run that reads everything once does not throw out what is used daily.

use crate::keys::BlockName;
use std::cmp::Reverse;

/// Files that were never read again may have this share, percent.
const NEW_PERCENT: u64 = 10;
/// Files that were read last are safe from other volumes: up to this share of all caches, percent, and for so long.
const SAFE_PERCENT: u64 = 33;
const SAFE_S: i64 = 86_400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cached {
    pub name: BlockName,
    /// On the disk.
    pub bytes: u64,
    /// Seconds since 1970.
    pub written: i64,
    /// The same for the last read. 0: there was none.
    pub used: i64,
}

impl Cached {
    fn touched(&self) -> i64 {
        self.written.max(self.used)
    }
}

pub fn bytes_of(files: &[Cached]) -> u64 {
    files.iter().map(|file| file.bytes).sum()
}

/// What to remove, so that `bytes` are free.
pub fn choose(files: Vec<Cached>, bytes: u64) -> Vec<Cached> {
    let total = bytes_of(&files);
    let (mut new, mut used): (Vec<_>, Vec<_>) = files.into_iter().partition(|file| file.used == 0);
    // The oldest is last.
    new.sort_unstable_by_key(|file| Reverse(file.written));
    used.sort_unstable_by_key(|file| Reverse(file.used));
    let (mut new_bytes, mut freed, mut gone) = (bytes_of(&new), 0, Vec::new());
    while freed < bytes {
        let is_new = new_bytes > total / 100 * NEW_PERCENT || used.is_empty();
        let Some(file) = (if is_new { new.pop() } else { used.pop() }) else { break };
        new_bytes -= if is_new { file.bytes } else { 0 };
        freed += file.bytes;
        gone.push(file);
    }
    gone
}

/// What each of the other volumes on a disk gives, when `bytes` must be freed there. A file of theirs goes if it was
/// not used for longer than the own file that is next.
pub fn choose_of_others(own: &[Cached], others: &[Vec<Cached>], bytes: u64, now: i64) -> Vec<Vec<Cached>> {
    let safe_after = safe_after(own.iter().chain(others.iter().flatten())).max(now - SAFE_S);
    let rank = |file: &Cached| (file.used > safe_after, file.touched());
    let numbered = others.iter().enumerate().flat_map(|(volume, files)| files.iter().map(move |file| (volume, file)));
    let mut foreign: Vec<_> = numbered.collect();
    foreign.sort_unstable_by_key(|(_, file)| rank(file));
    let mut own = choose(own.to_vec(), bytes).into_iter().peekable();
    let (mut gone, mut freed) = (vec![Vec::new(); others.len()], 0);
    for (volume, file) in foreign {
        while let Some(older) = own.next_if(|own| rank(own) < rank(file)) {
            freed += older.bytes;
        }
        if freed >= bytes {
            break;
        }
        freed += file.bytes;
        gone[volume].push(*file);
    }
    gone
}

/// The files that were read after this time have no more than SAFE_PERCENT of all bytes.
fn safe_after<'a>(files: impl Iterator<Item = &'a Cached>) -> i64 {
    let mut reads: Vec<_> = files.map(|file| (file.used, file.bytes)).collect();
    reads.sort_unstable_by_key(|(used, _)| Reverse(*used));
    let (share, mut sum) = (reads.iter().map(|(_, bytes)| bytes).sum::<u64>() / 100 * SAFE_PERCENT, 0);
    let first_beyond = reads.into_iter().find(|(_, bytes)| {
        sum += bytes;
        sum > share
    });
    first_beyond.map_or(0, |(used, _)| used)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(number: u64, used: i64) -> Cached {
        Cached { name: BlockName { slice_id: number, index: 0, len: 1 }, bytes: 100, written: number as i64, used }
    }

    fn numbers(gone: &[Cached]) -> Vec<u64> {
        gone.iter().map(|file| file.name.slice_id).collect()
    }

    #[test]
    fn what_is_read_again_survives_one_pass_over_everything() {
        let daily = (0..50).map(|number| file(number, 1_000 + number as i64));
        let backup = (50..100).map(|number| file(number, 0));
        let gone = choose(daily.chain(backup).collect(), 4_000);
        assert_eq!(numbers(&gone), (50..90).collect::<Vec<_>>(), "the oldest of the backup");
    }

    #[test]
    fn the_least_recently_read_goes_if_little_is_new() {
        let files = (0..100).map(|number| file(number, if number < 5 { 0 } else { 200 - number as i64 })).collect();
        assert_eq!(numbers(&choose(files, 300)), [99, 98, 97]);
        assert_eq!(choose(vec![file(1, 0)], 1_000).len(), 1);
        assert!(choose(vec![file(1, 0)], 0).is_empty());
    }

    #[test]
    fn the_volume_that_was_not_used_for_longest_gives_the_room() {
        let files = |numbers: std::ops::Range<u64>| numbers.map(|number| file(number, 0)).collect::<Vec<_>>();
        let gone = choose_of_others(&files(50..60), &[files(70..80), files(1..4)], 500, 100);
        assert_eq!((numbers(&gone[0]), numbers(&gone[1])), (vec![], vec![1, 2, 3]), "the rest is of the own volume");
    }

    #[test]
    fn what_another_volume_reads_again_survives_a_backup_but_only_for_a_day() {
        let (daily, backup) = ((0..10).map(|number| file(number, 20)), (50..100).map(|number| file(number, 0)));
        let (others, own) = ([daily.collect()], backup.collect::<Vec<_>>());
        assert!(choose_of_others(&own, &others, 1_000, 100)[0].is_empty());
        assert_eq!(choose_of_others(&own, &others, 1_000, 100 + SAFE_S)[0].len(), 10);
    }
}
