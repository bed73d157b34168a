//! Adds the sizes in each directory to all directories above it, and finds the largest ones. A directory in the trash
//! or in a snapshot is never named: it counts for the live directories above it.

use super::Part;
use super::sums::{Largest, Sizes, Sums};
use crate::apply::invariants::sorter::Scratch;
use crate::apply::tree::{home, trash};
use crate::query::path::{self, Hints};
use crate::store::{KvRead, StoreError, read};
use holdfast_proto::{ROOT_INO, limits, pb};
use std::collections::{BTreeMap, BTreeSet};

/// Deeper directories are not named.
const DEPTH_MAX: usize = 16;
/// Directories whose lineage is remembered.
const KNOWN_MAX: usize = 1 << 14;
/// A directory is left out of the list if all but so small a part of it is in one subdirectory.
const REST_DIVISOR: u64 = 10;

/// The deepest directory that has more than half of some total.
struct Origin {
    total: u64,
    ino: u64,
    depth: usize,
}

impl Origin {
    fn of(total: u64) -> Origin {
        Origin { total, ino: ROOT_INO, depth: 0 }
    }
}

pub(super) struct Directories<'a> {
    view: &'a dyn KvRead,
    volume: u32,
    /// For a directory, the live ones from below the root down to it.
    lineages: BTreeMap<u64, Vec<u64>>,
    below: Sums<'a>,
    all: Sizes,
}

impl<'a> Directories<'a> {
    pub fn new(view: &'a dyn KvRead, volume: u32, scratch: &'a dyn Scratch) -> Directories<'a> {
        Directories { view, volume, lineages: BTreeMap::new(), below: Sums::new(scratch), all: Sizes::default() }
    }

    /// `sizes`: of the entries of this directory, and of those that were removed from it.
    pub fn add(&mut self, dir: u64, sizes: Sizes) -> Result<(), StoreError> {
        self.all.add(sizes);
        let lineage = lineage(self.view, self.volume, &mut self.lineages, dir)?;
        lineage.into_iter().try_for_each(|above| self.below.add(above, sizes))
    }

    /// Sets the directories and the origins of a report.
    pub fn finish(self, count: usize, report: &mut pb::UsageReport) -> Result<(), StoreError> {
        let Directories { view, volume, mut lineages, below, all } = self;
        let mut origins = [Origin::of(all.trash), Origin::of(all.written)];
        let mut largest = Largest::new(count * DEPTH_MAX);
        below.each(|dir, sizes| {
            largest.offer(dir, sizes);
            for (origin, bytes) in origins.iter_mut().zip([sizes.trash, sizes.written]) {
                let has_most = bytes > origin.total / 2;
                let depth = if has_most { lineage(view, volume, &mut lineages, dir)?.len() } else { 0 };
                if depth > origin.depth {
                    *origin = Origin { ino: dir, depth, ..*origin };
                }
            }
            Ok(())
        })?;
        let mut hints = Hints::default();
        let mut path_of = |dir| path::of_inode(view, volume, dir, &mut hints);
        for (origin, path) in origins.iter().zip([&mut report.trash_origin, &mut report.write_origin]) {
            if origin.total > 0 {
                *path = path_of(origin.ino)?;
            }
        }
        for (dir, sizes) in without_mere_parents(view, volume, largest.sorted())?.into_iter().take(count) {
            report.directories.push(sizes.share(dir, path_of(dir)?));
        }
        Ok(())
    }
}

/// The state may change meanwhile, so the way up may break off or be a circle.
fn lineage(
    view: &dyn KvRead,
    volume: u32,
    known: &mut BTreeMap<u64, Vec<u64>>,
    dir: u64,
) -> Result<Vec<u64>, StoreError> {
    let mut at = dir;
    let mut passed = Vec::new();
    while at != ROOT_INO
        && !trash::is_own(at)
        && !known.contains_key(&at)
        && passed.len() < limits::MOVE_DEPTH_MAX
        && let Some(inode) = read::inode(view, volume, at)?
    {
        passed.push((at, Part::of(&inode) == Part::Live));
        at = home::last(&inode);
    }
    let mut lineage = known.get(&at).cloned().unwrap_or_default();
    if known.len() >= KNOWN_MAX {
        known.clear();
    }
    for (ino, is_live) in passed.into_iter().rev() {
        if is_live && lineage.len() < DEPTH_MAX {
            lineage.push(ino);
        }
        known.insert(ino, lineage.clone());
    }
    Ok(lineage)
}

/// Otherwise the way down to one large directory would fill the list.
fn without_mere_parents(
    view: &dyn KvRead,
    volume: u32,
    mut largest: Vec<(u64, Sizes)>,
) -> Result<Vec<(u64, Sizes)>, StoreError> {
    let totals: BTreeMap<u64, u64> = largest.iter().map(|(dir, sizes)| (*dir, sizes.total())).collect();
    let mut mere_parents = BTreeSet::new();
    for (dir, own) in &totals {
        let parent = read::inode(view, volume, *dir)?.map_or(0, |inode| inode.parent);
        if totals.get(&parent).is_some_and(|total| *own >= total - total / REST_DIVISOR) {
            mere_parents.insert(parent);
        }
    }
    largest.retain(|(dir, sizes)| sizes.total() > 0 && !mere_parents.contains(dir));
    Ok(largest)
}
