//! Pure: which directories are worth owning. A directory that this mount has made is, from the first change on. Another
//! one is after several changes in a row. One that others ask for is left to the cluster for a while.
//!
//! An operation that only the cluster can do ends the use of a directory's records. They are loaded again only after
//! so many changes that the last load has paid. So the loads cost a bounded number of records for each change.

use holdfast_common::lru::Lru;
use holdfast_proto::ROOT_INO;
use std::time::{Duration, Instant};

/// Changes that make a directory worth two requests. The root is looked at by everybody.
const CHANGES_MIN: u32 = 3;
const ROOT_CHANGES_MIN: u32 = 16;
/// Changes that are further apart do not count together.
const GAP_MAX: Duration = Duration::from_secs(5);
/// A directory that others have asked for is not wanted for so long. Each time the pause doubles.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Each change that this mount does ahead in a directory allows a later load of so many of its records.
const LOAD_CREDIT_PER_OWN_CHANGE: usize = 128;
/// Each change that the cluster does in a directory allows a later load of so many of its records.
const LOAD_CREDIT_PER_CLUSTER_CHANGE: usize = 8;
const DIRS_MAX: usize = 16_384;

#[derive(Clone, Copy, Debug)]
struct Dir {
    is_new: bool,
    changes: u32,
    changed: Instant,
    pause: Duration,
    paused_until: Instant,
    /// Records of the last load that no change has paid for yet.
    debt: usize,
}

#[derive(Debug, Default)]
pub struct OwnershipPolicy {
    dirs: Lru<u64, Dir, DIRS_MAX>,
}

impl OwnershipPolicy {
    fn dir(&mut self, dir: u64, now: Instant) -> &mut Dir {
        let new = Dir { is_new: false, changes: 0, changed: now, pause: Duration::ZERO, paused_until: now, debt: 0 };
        self.dirs.get_or(dir, || new)
    }

    /// This mount has made the directory.
    pub fn made(&mut self, dir: u64, now: Instant) {
        self.dir(dir, now).is_new = true;
    }

    /// This mount has fetched so many records of the directory.
    pub fn loaded(&mut self, dir: u64, records: usize, now: Instant) {
        self.dir(dir, now).debt = records;
    }

    /// This mount has changed the directory ahead of the cluster.
    pub fn saved(&mut self, dir: u64) {
        if let Some(dir) = self.dirs.get(&dir) {
            dir.debt = dir.debt.saturating_sub(LOAD_CREDIT_PER_OWN_CHANGE);
        }
    }

    /// This mount wants to change something in the directory. True: own it first.
    pub fn wants(&mut self, ino: u64, now: Instant) -> bool {
        let dir = self.dir(ino, now);
        if now.saturating_duration_since(dir.changed) > GAP_MAX {
            dir.changes = 0;
        }
        (dir.changes, dir.changed) = (dir.changes + 1, now);
        dir.debt = dir.debt.saturating_sub(LOAD_CREDIT_PER_CLUSTER_CHANGE);
        let enough = if ino == ROOT_INO { ROOT_CHANGES_MIN } else { CHANGES_MIN };
        now >= dir.paused_until && dir.debt == 0 && (dir.is_new || dir.changes >= enough)
    }

    /// Others have asked for it, or it cannot be owned.
    pub fn pause(&mut self, ino: u64, now: Instant) {
        let dir = self.dir(ino, now);
        let is_contended = now < dir.paused_until + 4 * dir.pause;
        dir.pause = if is_contended { (2 * dir.pause).clamp(PAUSE_MIN, PAUSE_MAX) } else { PAUSE_MIN };
        (dir.is_new, dir.changes, dir.paused_until) = (false, 0, now + dir.pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_directory_is_wanted_at_once_and_another_after_some_changes() {
        let (mut policy, now) = (OwnershipPolicy::default(), Instant::now());
        policy.made(7, now);
        assert!(policy.wants(7, now));
        assert_eq!([(); 3].map(|()| policy.wants(8, now)), [false, false, true]);
        assert!((0..3).all(|n| !policy.wants(9, now + n * 2 * GAP_MAX)));
    }

    #[test]
    fn a_directory_is_loaded_again_when_changes_have_paid_for_its_last_load() {
        let (mut policy, now) = (OwnershipPolicy::default(), Instant::now());
        policy.made(7, now);
        policy.loaded(7, LOAD_CREDIT_PER_OWN_CHANGE, now);
        policy.saved(7);
        assert!(policy.wants(7, now));
        for records in [LOAD_CREDIT_PER_CLUSTER_CHANGE, 8_000] {
            policy.loaded(7, records, now);
            let changes = (1..).find(|_| policy.wants(7, now));
            assert_eq!(changes, Some(records / LOAD_CREDIT_PER_CLUSTER_CHANGE));
        }
    }

    #[test]
    fn what_others_want_again_and_again_is_left_alone_longer_and_longer() {
        let (mut policy, mut now, mut pauses) = (OwnershipPolicy::default(), Instant::now(), Vec::new());
        for _ in 0..9 {
            policy.pause(7, now);
            let began = now;
            while !policy.wants(7, now) {
                now += PAUSE_MIN / 5;
            }
            pauses.push(now - began);
        }
        assert!(pauses.is_sorted() && pauses[0] >= PAUSE_MIN && pauses[8] >= PAUSE_MAX, "{pauses:?}");
    }
}
