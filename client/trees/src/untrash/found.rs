//! Pure: the entries that a search of the trash has found (rules/src/apply/ops/untrash.rs).

use holdfast_proto::pb::{self, FileKind, Removal};
use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::path::PathBuf;

/// Nanoseconds since 1970.
pub type Time = i128;
pub const SECOND: Time = 1_000_000_000;

/// What the trash has from a directory that is still there, or else of one name.
#[derive(Default)]
pub struct Found {
    pub removals: Vec<Removal>,
    /// The directories that are still there, each with its path below the top.
    pub dir_paths: HashMap<u64, PathBuf>,
    pub skipped: Vec<pb::Skipped>,
    /// When another user has last removed something there, which the caller may not have.
    pub withheld: Option<Time>,
}

pub fn time_of(time: Option<pb::TimeSpec>) -> Time {
    time.map_or(0, |time| Time::from(time.sec) * SECOND + Time::from(time.nsec))
}

pub fn second_of(time: Time) -> i64 {
    time.div_euclid(SECOND) as i64
}

pub fn is_dir(removal: &Removal) -> bool {
    removal.kind() == FileKind::Directory
}

/// Whether the trash has only a note of the name, because its file had others.
pub fn is_link(removal: &Removal) -> bool {
    removal.id != removal.ino
}

pub fn is_by_command(removal: &Removal) -> bool {
    removal.remover.as_ref().is_some_and(|remover| remover.is_command)
}

impl Found {
    /// Sorts places in `removals`.
    pub(super) fn newest_first(&self, mut places: Vec<usize>) -> Vec<usize> {
        places.sort_unstable_by_key(|at| Reverse((time_of(self.removals[*at].time), self.removals[*at].id)));
        places
    }

    /// For the search of a name: the places of each tree that has had it. The newest tree comes first, and in each
    /// one its top.
    pub(super) fn trees(&self) -> Vec<Vec<usize>> {
        let dirs: HashSet<u64> = self.removals.iter().filter(|it| is_dir(it)).map(|dir| dir.ino).collect();
        let mut tops = Vec::new();
        let mut by_dir: HashMap<u64, Vec<usize>> = HashMap::new();
        for (at, removal) in self.removals.iter().enumerate() {
            if dirs.contains(&removal.dir) { by_dir.entry(removal.dir).or_default().push(at) } else { tops.push(at) }
        }
        let tree_of = |top: usize| {
            let mut below = by_dir.remove(&self.removals[top].ino).unwrap_or_default();
            let mut next = 0;
            while let Some(at) = below.get(next) {
                below.extend(by_dir.remove(&self.removals[*at].ino).unwrap_or_default());
                next += 1;
            }
            [vec![top], self.newest_first(below)].concat()
        };
        self.newest_first(tops).into_iter().map(tree_of).collect()
    }
}
