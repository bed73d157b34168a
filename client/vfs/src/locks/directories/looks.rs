//! Reads in /proc whether open directories have a flock, and records that in the table.

use super::DirectoryLocks;
use super::table::Look;
use crate::process;
use crate::process::flocks::Flocked;
use crate::process::open_files::Unreadable;
use holdfast_common::Ino;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Finds unlocks, and the flocks of programs that send no request.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(500);
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(5);
/// The pause after a poll or a search is this many times as long as that has taken, within the limits above.
const PAUSE_FACTOR: u32 = 20;

impl DirectoryLocks {
    /// Never returns.
    pub(super) async fn poll(&self) {
        let table = &self.table;
        let mut next_search = Instant::now();
        loop {
            if table.lock().is_empty() {
                self.opened.notified().await;
            }
            let began = Instant::now();
            let looks = table.lock().looks_at_flocks();
            self.look_at_directories(looks, None).await;
            tokio::time::sleep((began.elapsed() * PAUSE_FACTOR).clamp(POLL_INTERVAL, POLL_INTERVAL_MAX)).await;

            self.survey_directories().await;
            let began = Instant::now();
            if began >= next_search {
                self.search_for_directories().await;
                next_search = Instant::now() + (began.elapsed() * PAUSE_FACTOR).min(SEARCH_PAUSE_MAX);
            }
        }
    }

    pub(super) async fn survey_directories(&self) {
        let began = Instant::now();
        let looks = self.table.lock().begin_survey(began);
        if !looks.is_empty() {
            self.look_at_directories(looks, None).await;
            self.table.lock().end_survey(began, Instant::now());
        }
    }

    /// `caller` may have inherited the descriptors that their threads do not have any more.
    pub(super) async fn look_at_directories(&self, looks: Vec<Look>, caller: Option<u32>) {
        let mut by_thread: BTreeMap<u32, Vec<Look>> = BTreeMap::new();
        let mut missing = Vec::new();
        for look in self.look_at_openers(looks).await {
            match look.thread {
                Some(thread) => by_thread.entry(thread).or_default().push(look),
                None => missing.push(look),
            }
        }
        for (thread, looks) in by_thread {
            match self.read_flocks(thread, &looks).await {
                Ok(all_seen) => {
                    for (look, seen) in looks.into_iter().zip(all_seen) {
                        if seen.fds.is_empty() {
                            missing.push(look.clone());
                        }
                        self.end_look(&look, thread, seen);
                    }
                }
                Err(Unreadable::Denied) => looks.iter().for_each(|look| self.table.lock().hide(look)),
                Err(Unreadable::Busy) => {}
            }
        }
        let Some(caller) = caller.filter(|_| !missing.is_empty()) else { return };
        let all_seen = self.read_flocks(caller, &missing).await.unwrap_or_default();
        // A descriptor without a flock may come from another open.
        for (look, seen) in missing.iter().zip(all_seen).filter(|(_, seen)| seen.mode.is_some()) {
            self.end_look(look, caller, seen);
        }
    }

    /// An earlier look may have come before the open had returned. Returns the looks that this has not ended.
    async fn look_at_openers(&self, looks: Vec<Look>) -> Vec<Look> {
        let mut left = Vec::new();
        for look in looks {
            if let Some(opener) = look.opener {
                let began = Instant::now();
                let all_seen = self.read_flocks(opener, std::slice::from_ref(&look)).await.unwrap_or_default();
                if let Some(seen) = all_seen.into_iter().find(|seen| !seen.fds.is_empty()) {
                    self.end_look(&look, opener, seen);
                    continue;
                }
                self.table.lock().miss_opener(&look, began);
            }
            left.push(look);
        }
        left
    }

    /// Searches all processes for the descriptors that their threads do not have any more.
    async fn search_for_directories(&self) {
        let looks = self.table.lock().begin_search();
        let looks = self.look_at_openers(looks).await;
        if looks.is_empty() {
            return;
        }
        let mut strongest = vec![(0, Flocked::default()); looks.len()];
        let pids: Vec<u32> = process::all().collect();
        for pid in pids {
            let all_seen = self.read_flocks(pid, &looks).await.unwrap_or_default();
            for (best, seen) in strongest.iter_mut().zip(all_seen) {
                if best.1.fds.is_empty() || seen.mode > best.1.mode {
                    *best = (pid, seen);
                }
            }
        }
        for (look, (pid, seen)) in looks.iter().zip(strongest) {
            self.end_look(look, pid, seen);
        }
    }

    /// Gives one result for each look.
    async fn read_flocks(&self, thread: u32, looks: &[Look]) -> Result<Vec<Flocked>, Unreadable> {
        let inspector = self.inspector.get().ok_or(Unreadable::Denied)?;
        let in_kernel = |ino| if ino == self.options.root { Ino::ROOT } else { ino };
        inspector.flocks(thread, looks.iter().map(|look| (in_kernel(look.ino), look.fds.clone())).collect()).await
    }

    fn end_look(&self, look: &Look, thread: u32, seen: Flocked) {
        if self.table.lock().end_look(look, thread, seen) {
            self.changed.notify_waiters();
        }
    }
}
