//! Leases for prefetches. A prefetch gets a directory only if that costs nobody else anything now: the directory is
//! quiet, no change of it is open, and the table has room to spare. Once granted, it is a lease like any other.

use super::{DIRS_MAX, Dir, Leases, Table};
use crate::rpc::clients::outbox::Outbox;
use holdfast_proto::bugs::{self, Bug};
use holdfast_rules::apply::EVERY_DIR;
use holdfast_rules::query::leased::Covered;
use std::time::{Duration, Instant};

/// A directory is not prefetched for so long after a change.
const QUIET_AFTER: Duration = Duration::from_secs(1);
/// Remembered changes.
const SLOTS: u64 = 16_381;

#[derive(Clone, Copy)]
struct LastChange {
    dir: Dir,
    log_index: u64,
    at: Instant,
}

/// The last change of each directory. Directories share slots, and log indexes ascend. So a slot never shows an older
/// index than any of its directories has.
pub(super) struct LastChanges(Vec<Option<LastChange>>);

impl Default for LastChanges {
    fn default() -> LastChanges {
        LastChanges(vec![None; SLOTS as usize])
    }
}

fn slot((volume, ino): Dir) -> usize {
    ((ino ^ (u64::from(volume) << 40)) % SLOTS) as usize
}

impl LastChanges {
    pub fn note(&mut self, dir: Dir, log_index: u64, at: Instant) {
        self.0[slot(dir)] = Some(LastChange { dir, log_index, at });
    }

    /// Whether a directory is as at this log index, and has been for a while.
    fn is_quiet(&self, dir: Dir, log_index: u64, now: Instant) -> bool {
        let is_old =
            |last: LastChange| last.log_index <= log_index && (last.dir != dir || now >= last.at + QUIET_AFTER);
        self.0[slot(dir)].is_none_or(is_old)
    }
}

impl Leases {
    /// The generation of a client's leases. 0: it can hold none.
    pub(crate) fn generation(&self, outbox: &Outbox) -> u32 {
        self.table.lock().clients.get(&outbox.number()).map_or(0, |client| client.generation)
    }

    /// Leases an inode as it is at `index`, or refuses.
    pub(crate) fn grant_prefetch(
        &self,
        outbox: &Outbox,
        volume: u32,
        inode: Covered,
        index: u64,
        now: Instant,
    ) -> bool {
        let dir = (volume, inode.scope);
        let mut table = self.table.lock();
        let is_calm = |dir: Dir| table.last_changes.is_quiet(dir, index, now) && !table.barriers.is_open(dir);
        let is_contended = table.pauses.get(&dir).is_some_and(|pause| pause.is_contended(now));
        let is_paused = table.inodes.is_paused((volume, inode.ino), now);
        if is_contended || is_paused || !is_calm(dir) || !is_calm((dir.0, EVERY_DIR)) {
            return false;
        }
        let dirs_max = table.dirs_max_for_prefetches();
        let Some(client) = table.clients.get(&outbox.number()).filter(|client| !client.is_full) else { return false };
        if client.dirs.len() >= dirs_max && !client.dirs.contains(&dir) {
            return false;
        }
        if !bugs::planted(Bug::UnrecordedPrefetch) {
            table.add_holder(dir, outbox);
            table.inodes.add_cacher((volume, inode.ino), outbox.number());
        }
        true
    }

    /// The client has forgotten these directories of its volume.
    pub(crate) fn returned(&self, outbox: &Outbox, dirs: &[u64]) {
        let mut table = self.table.lock();
        for dir in dirs.iter().take(DIRS_MAX).map(|ino| (outbox.volume(), *ino)) {
            if let Some(client) = table.clients.get_mut(&outbox.number())
                && client.dirs.remove(&dir)
            {
                client.refused_since = None;
                table.remove_holder(dir, outbox.number());
            }
        }
    }
}

impl Table {
    /// Prefetches stop well before they would use up the allowance of any client.
    fn dirs_max_for_prefetches(&self) -> usize {
        let share = match self.leased_max {
            Some(max) if self.leased_count >= max / 8 * 3 => 0,
            Some(max) if self.leased_count >= max / 4 => max / 4 / self.clients.len().max(1),
            _ => DIRS_MAX,
        };
        share.min(DIRS_MAX / 8 * 7)
    }
}
