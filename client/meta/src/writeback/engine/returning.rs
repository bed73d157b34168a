//! Pure: which directories this session gives up, because others ask for them, nothing is done in them, or memory is
//! short.

use super::Engine;
use holdfast_common::memory;
use holdfast_rules::apply::EVERY_DIR;
use std::time::{Duration, Instant};

/// A directory in which nothing was done for so long is returned.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Memory of records, above which directories are returned.
const KNOWN_BYTES_MAX: usize = 128 << 20;

impl Engine {
    pub(super) fn is_leaving(&self, dir: u64) -> bool {
        self.leaving.contains(&dir) || self.returns.contains_key(&dir)
    }

    /// Others ask for these directories. They are decided about by the cluster from here on. Call `forgotten` for those
    /// that it returns.
    pub fn recalled(&mut self, dirs: &[u64], now: Instant) -> Vec<u64> {
        let (mut dirs, wants_all) = (dirs.to_vec(), dirs.contains(&EVERY_DIR));
        if wants_all || !(self.is_owner() || dirs.iter().all(|dir| self.is_loading(*dir))) {
            self.warned = Some(now);
        }
        if wants_all {
            dirs.retain(|dir| *dir != EVERY_DIR);
            dirs.extend(self.used.keys().chain(self.loading.keys()));
            // The leader asks again and again. Once all is returned, the id goes too, because a repair ends it.
            if dirs.is_empty() && !self.has_work() && !self.owes() {
                self.lose();
            }
        }
        for dir in &dirs {
            if !self.is_loading(*dir) {
                self.policy.pause(*dir, now);
            }
            self.leave(*dir);
        }
        dirs
    }

    /// One that is being loaded leaves afterwards.
    pub(super) fn leave(&mut self, dir: u64) {
        if let Some(loading) = self.loading.get_mut(&dir) {
            loading.is_given_up = true;
            return;
        }
        self.known.forget_dir(dir);
        self.used.remove(&dir);
        if self.rehearsal.is_some() && !self.returns.contains_key(&dir) {
            self.leaving.insert(dir);
        }
    }

    /// The kernel has no names of these directories any more.
    pub fn forgotten(&mut self, dirs: &[u64]) {
        for dir in dirs {
            if self.leaving.remove(dir) {
                self.returns.insert(*dir, self.queue.count());
            }
        }
    }

    /// Gives up directories in which nothing was done lately. If memory is short, the oldest half goes. Call
    /// `forgotten` for those that it returns.
    pub fn tidy(&mut self, now: Instant) -> Vec<u64> {
        let is_short = self.known.bytes() > memory::fitted(KNOWN_BYTES_MAX);
        let mut used: Vec<(Instant, u64)> = self.used.iter().map(|(dir, at)| (*at, *dir)).collect();
        used.sort_unstable();
        let oldest = if is_short { used.len().div_ceil(2) } else { 0 };
        let is_idle = |at: Instant| now.saturating_duration_since(at) > IDLE_MAX;
        let gone = used.into_iter().enumerate().filter(|(place, (at, _))| *place < oldest || is_idle(*at));
        let gone: Vec<u64> = gone.map(|(_, (_, dir))| dir).collect();
        for dir in &gone {
            if is_short {
                self.policy.pause(*dir, now);
            }
            self.leave(*dir);
        }
        gone
    }
}
