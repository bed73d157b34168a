//! Counts the problems of one volume, and keeps the first ones of each rank.

use super::Report;
use super::problem::{Problem, What};
use std::collections::BTreeMap;

pub struct Tally {
    kept_max: usize,
    count: u64,
    by_rank: BTreeMap<u8, Vec<What>>,
}

impl Tally {
    pub fn new(kept_max: usize) -> Tally {
        Tally { kept_max, count: 0, by_rank: BTreeMap::new() }
    }

    pub fn push(&mut self, what: What) {
        self.count += 1;
        let kept = self.by_rank.entry(rank(&what)).or_default();
        if kept.len() < self.kept_max {
            kept.push(what);
        }
    }

    pub fn expect(&mut self, holds: bool, problem: impl FnOnce() -> What) {
        if !holds {
            self.push(problem());
        }
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn add_to(self, report: &mut Report, volume: u32) {
        report.count += self.count;
        report.problems.extend(self.by_rank.into_values().flatten().map(|what| Problem { volume, what }));
    }
}

/// Problems are reported and repaired by ascending rank. Each repair sees the state that those before it leave.
fn rank(what: &What) -> u8 {
    use What::*;
    match what {
        SessionDetails { .. } | SessionUuid { .. } | SessionCounter { .. } | Slot { .. } => 0,
        Target { .. } => 1,
        NoTarget { .. } => 2,
        XattrInode { .. } | Acl { .. } => 3,
        Marks { .. } => 4,
        EntryHash { .. } | EntryParent { .. } => 5,
        EntryNames { .. } => 6,
        DotDot { .. } | ManyNames { .. } => 7,
        Home { .. } => 8,
        Nlink { .. } | Entries { .. } | OrphanOrNot { .. } => 9,
        InodeCounter { .. } | Mode { .. } => 10,
        Root => 11,
        NotBelowRoot { .. } => 12,
        SliceBounds { .. } | SliceFile { .. } => 13,
        SliceDeleted { .. } => 14,
        Inline { .. } => 15,
        SliceRefs { .. } => 16,
        OrphanListed { .. } => 17,
        OrphanUnlisted { .. } => 18,
        HoldSides { .. } => 19,
        Hold { .. } => 20,
        LockRecord { .. } | LockTwice { .. } | LockSession { .. } | LockWait { .. } => 21,
        LockKey { .. } => 22,
        // Last, because every other repair changes them.
        Usage { .. } => 23,
        Quota { .. } => 24,
        Totals => 25,
    }
}
