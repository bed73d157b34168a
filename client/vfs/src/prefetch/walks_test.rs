//! Replays programs that go through trees. A file that is read before it was prefetched is a miss.

use super::listing::Listing;
use super::walks::{Steps, Walks};
use holdfast_common::{HasIno, Ino};
use holdfast_proto::name::cookie;
use holdfast_proto::pb::{self, DirEntry, FileKind};
use std::collections::{HashMap, HashSet};
use std::time::Duration;

const ROOT: Ino = Ino::ROOT;
const SIZE: u64 = 100_000;

struct Replay {
    walks: Walks,
    /// Each directory's parent and entries, in the order in which they were made.
    dirs: HashMap<Ino, (Ino, Vec<DirEntry>)>,
    last_ino: Ino,
    prefetched: HashSet<Ino>,
    reads: usize,
    misses: usize,
    listed: usize,
}

impl Replay {
    fn new() -> Replay {
        let (walks, dirs) = (Walks::new(128 << 20), [(ROOT, (Ino::NONE, Vec::new()))].into());
        Replay { walks, dirs, last_ino: ROOT, prefetched: HashSet::new(), reads: 0, misses: 0, listed: 0 }
    }

    fn add(&mut self, dir: Ino, name: String, kind: FileKind) -> Ino {
        self.last_ino = Ino::new(self.last_ino.get() + 1);
        let (ino, cookie) = (self.last_ino, cookie(name.as_bytes()));
        let attr = Some(pb::Attr { ino: ino.get(), kind: kind.into(), size: SIZE, ..Default::default() });
        let entry = DirEntry { name: name.into(), ino: ino.get(), kind: kind.into(), cookie, attr };
        self.dirs.entry(dir).or_default().1.push(entry);
        if kind == FileKind::Directory {
            self.dirs.insert(ino, (dir, Vec::new()));
        }
        ino
    }

    fn files(&mut self, dir: Ino, count: usize, name: impl Fn(usize) -> String) -> Vec<Ino> {
        (0..count).map(|number| self.add(dir, name(number), FileKind::Regular)).collect()
    }

    fn tree(&mut self, dir: Ino, depth: u32) {
        self.files(dir, 6, |number| format!("file{number}.{dir}"));
        for number in (0..4).filter(|_| depth > 0) {
            let below = self.add(dir, format!("{number}dir{dir}"), FileKind::Directory);
            self.tree(below, depth - 1);
        }
    }

    fn listing(&self, dir: Ino) -> Vec<DirEntry> {
        let mut entries = self.dirs[&dir].1.clone();
        entries.sort_by_key(|entry| entry.cookie);
        entries
    }

    fn take(&mut self, steps: Steps) {
        self.prefetched.extend(steps.fetch.iter().map(|(ino, _)| *ino));
        for (dir, count) in steps.list {
            let mut entries = self.listing(dir);
            let is_cut = entries.len() > count;
            entries.truncate(count);
            self.listed += entries.len();
            let steps = self.walks.on_listing(dir, Listing::new(self.dirs[&dir].0, entries, is_cut), Duration::ZERO);
            self.take(steps);
        }
    }

    fn read(&mut self, dir: Ino, files: impl IntoIterator<Item = Ino>) {
        for ino in files {
            (self.reads, self.misses) = (self.reads + 1, self.misses + usize::from(!self.prefetched.remove(&ino)));
            let steps = self.walks.on_read(dir, ino, Duration::ZERO);
            self.walks.on_progress(ino, SIZE, true);
            self.take(steps);
        }
    }

    fn walk(&mut self, dir: Ino, files_first: bool) {
        let mut entries = self.listing(dir);
        entries.sort_by_key(|entry| files_first && entry.kind() == FileKind::Directory);
        for entry in entries {
            match entry.kind() {
                FileKind::Directory => self.walk(entry.ino(), files_first),
                _ => self.read(dir, [entry.ino()]),
            }
        }
    }

    #[track_caller]
    fn assert(&self, misses_max: usize, wasted_max: usize) {
        let (misses, wasted, reads) = (self.misses, self.prefetched.len(), self.reads);
        assert!(misses <= misses_max && wasted <= wasted_max, "{misses} misses and {wasted} wasted in {reads} reads");
    }
}

#[test]
fn files_in_each_order_are_prefetched_after_the_third() {
    for order in 0..3 {
        let mut replay = Replay::new();
        let mut files = replay.files(ROOT, 1000, |number| format!("img_{number}.jpg"));
        let mut entries = replay.listing(ROOT);
        if order == 1 {
            entries.sort_by_key(|entry| entry.name.clone());
        }
        if order > 0 {
            files = entries.iter().map(|entry| entry.ino()).collect();
        }
        replay.read(ROOT, files);
        replay.assert(3, 0);
    }
}

#[test]
fn a_walk_is_followed_through_a_tree_of_small_directories() {
    for files_first in [false, true] {
        let mut replay = Replay::new();
        replay.tree(ROOT, 4);
        replay.walk(ROOT, files_first);
        replay.assert(10, 0);
    }
}

#[test]
fn a_walk_in_one_directory_stays_there_and_leaves_other_suffixes_alone() {
    let mut replay = Replay::new();
    let dirs = ["a", "b"].map(|name| replay.add(ROOT, name.into(), FileKind::Directory));
    let pictures = replay.files(dirs[0], 300, |number| format!("{number:03}.jpg"));
    replay.files(dirs[0], 300, |number| format!("{number:03}.json"));
    replay.files(dirs[1], 300, |number| format!("{number:03}.jpg"));
    replay.read(dirs[0], pictures);
    replay.assert(3, 0);
}

#[test]
fn workers_that_overtake_each_other_are_one_walk() {
    let mut replay = Replay::new();
    let files = replay.files(ROOT, 1024, |number| format!("{number:04}"));
    replay.read(ROOT, (0..1024).map(|at| files[if at % 4 < 2 { at } else { at ^ 1 }]));
    replay.assert(16, 0);
}

#[test]
fn files_at_equal_distances_are_a_walk() {
    for step in [2, 3, 8] {
        let mut replay = Replay::new();
        let files = replay.files(ROOT, 1200, |number| number.to_string());
        replay.read(ROOT, files.into_iter().step_by(step));
        replay.assert(5, 0);
    }
}

#[test]
fn a_directory_that_is_read_in_no_order_is_fetched_when_the_waits_have_paid_for_it() {
    for (count, misses, wasted) in [(53, 6, 24), (2003, 30, 0)] {
        let mut replay = Replay::new();
        replay.walks.bytes_a_wait = 14 * SIZE;
        let files = replay.files(ROOT, count, |number| format!("{number:04}.pyc"));
        replay.files(ROOT, 9, |number| format!("{number:04}.py"));
        replay.read(ROOT, (1..=30).map(|at| files[at * at * at * 97 % count]));
        replay.assert(misses, wasted);
    }
}

#[test]
fn samples_and_walks_that_end_cost_little() {
    let mut replay = Replay::new();
    let files = replay.files(ROOT, 20_000, |number| format!("{number:05}"));
    replay.read(ROOT, [files[5], files[700]]);
    assert_eq!(replay.listed, 2048, "a large directory is not listed for two reads");
    replay.read(ROOT, (0..1000).map(|at| files[at * 7919 % 20_000]));
    replay.assert(usize::MAX, 0);
    replay.read(ROOT, files[10_000..10_020].iter().copied());
    replay.assert(usize::MAX, 2 * 20);
}
