//! Scans /proc while a lock is lost. A scan finds the holders, and the files that fenced processes may have mapped.
//! So a write-back reads nothing in /proc, where it could wait for the process that waits for it.

use super::{Fence, Holders, LostLock};
use crate::process::open_files::{Inspector, ProcessFiles, Unreadable};
use crate::process::{self, tree};
use holdfast_common::Ino;
use holdfast_common::metrics;
use holdfast_proto::pb;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The pause after a scan is this many times as long as the scan, within the two limits.
const PAUSE_FACTOR: u32 = 20;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A lock that lasts so much longer than its visible holders has a hidden one.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
/// The log and `holdfast status` name at most so many holders.
const NAMED_MAX: usize = 16;

/// All visible processes, as one scan has found them.
struct Scan {
    processes: tree::Table,
    /// By process id.
    descriptors: BTreeMap<u32, Result<ProcessFiles, Unreadable>>,
}

impl Scan {
    async fn take(inspector: &Arc<Inspector>) -> Scan {
        let processes = tree::Table::read().await;
        let mut descriptors = BTreeMap::new();
        for pid in processes.pids() {
            descriptors.insert(pid, inspector.descriptors(pid).await);
        }
        Scan { processes, descriptors }
    }

    /// Leaves out the processes that have ended.
    fn named(&self, pids: impl IntoIterator<Item = u32>) -> BTreeMap<u32, String> {
        pids.into_iter().filter_map(|pid| Some((pid, self.processes.name(pid)?.to_owned()))).collect()
    }

    /// The opener and the locker, unless their process ids belong to later processes by now.
    async fn recorded_holders(&self, inspector: &Arc<Inspector>, lost: &LostLock) -> Holders {
        let mut pids = Vec::new();
        for pid in [lost.recorded.opener, lost.recorded.locker] {
            if inspector.start(pid).await.is_none_or(|start| start <= Duration::from_millis(lost.recorded.since_ms)) {
                pids.push(pid);
            }
        }
        Holders { processes: self.named(pids), are_presumed: true, ended: None }
    }
}

impl Fence {
    /// Never returns.
    pub(crate) async fn watch(self: Arc<Self>) {
        loop {
            let all_lost = self.lost_locks();
            metrics::lost_locks(all_lost.len());
            if all_lost.is_empty() {
                self.needs_scan.notified().await;
                continue;
            }
            let began = Instant::now();
            if let Some(inspector) = self.inspector.get() {
                let scan = Scan::take(inspector).await;
                for lost in &all_lost {
                    self.update_holders(inspector, &scan, lost).await;
                }
            }
            let pause = (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
            // A hand-over does not keep the paths.
            for lost in all_lost.iter().take(NAMED_MAX) {
                self.path_of(lost).await;
            }
            let _ = tokio::time::timeout(pause, self.needs_scan.notified()).await;
        }
    }

    async fn update_holders(&self, inspector: &Arc<Inspector>, scan: &Scan, lost: &LostLock) {
        let earlier = lost.holders.borrow().clone();
        let known = match &earlier {
            Some(holders) => holders.clone(),
            None => scan.recorded_holders(inspector, lost).await,
        };
        let mut found = Vec::new();
        for (pid, files) in &scan.descriptors {
            let is_candidate =
                known.processes.contains_key(pid) || files.as_ref().is_ok_and(|files| files.has(lost.ino));
            if is_candidate && self.is_holder(lost, &known, &scan.processes.lineage(*pid)).await {
                found.push(*pid);
            }
        }
        let are_presumed = found.is_empty();
        if are_presumed {
            found.extend(known.processes.keys());
        }
        let mut holders = Holders { processes: scan.named(found), are_presumed, ended: None };
        let ended = known.ended.unwrap_or_else(Instant::now);
        if holders.processes.is_empty() && ended.elapsed() < RELEASE_TIMEOUT {
            holders = Holders { processes: known.processes, are_presumed, ended: Some(ended) };
        }
        let mapped = self.files_mapped_by(inspector, scan, &holders).await;
        // Changed pages outlive their process, but not the last close of their file.
        lost.mapped_files.lock().extend(mapped);
        lost.mapped_files.lock().retain(|ino| self.inodes.is_open(*ino));
        let is_news = earlier.is_none_or(|earlier| earlier.processes.is_empty() != holders.processes.is_empty());
        if is_news && self.table.is_lost(lost.ino, lost.owner) {
            log(lost.ino, &holders);
        }
        lost.holders.send_replace(Some(holders));
    }

    /// The files that holders and their descendants have mapped for writing, or could map without another open.
    async fn files_mapped_by(&self, inspector: &Arc<Inspector>, scan: &Scan, holders: &Holders) -> BTreeSet<Ino> {
        let mut inos = BTreeSet::new();
        for (pid, descriptors) in &scan.descriptors {
            if !scan.processes.lineage(*pid).iter().any(|ancestor| holders.processes.contains_key(ancestor)) {
                continue;
            }
            let mappings = inspector.mappings(*pid).await;
            inos.extend([descriptors, &mappings].into_iter().flatten().flat_map(ProcessFiles::mappable));
            // /proc shows no files of a protected or exiting process, so the handles that it has opened count too.
            let is_protected = matches!(descriptors, Err(Unreadable::Denied));
            for opener in self.files.openers(|_, handle| handle.may_change_pages()) {
                if tree::is_thread_of(opener.thread, *pid) || (is_protected && !process::is_visible(opener.thread)) {
                    inos.insert(opener.ino);
                }
            }
        }
        inos
    }

    /// The holders of lost locks, for `holdfast status`.
    pub fn fenced_programs(&self) -> Vec<pb::FencedProgram> {
        let mut programs = Vec::new();
        for lost in self.lost_locks().into_iter().take(NAMED_MAX) {
            let file = lost.path.get().cloned().unwrap_or_default();
            let everybody = pb::FencedProgram { ino: lost.ino.get(), file, ..Default::default() };
            let holders = lost.holders.borrow().clone();
            match holders {
                None if self.inspector.get().is_some() => {}
                Some(Holders { processes, .. }) if !processes.is_empty() => {
                    let named = |(pid, program)| pb::FencedProgram { pid, program, ..everybody.clone() };
                    programs.extend(processes.into_iter().map(named));
                }
                _ => programs.push(everybody),
            }
        }
        programs.truncate(NAMED_MAX);
        programs
    }
}

fn log(ino: Ino, holders: &Holders) {
    if holders.processes.is_empty() {
        tracing::error!(
            ino = ino.get(),
            "/proc shows no holder of a lost file lock: all programs on this mount are fenced until its holder unlocks \
             or closes the file"
        );
    }
    for (pid, program) in holders.processes.iter().take(NAMED_MAX) {
        tracing::warn!(
            pid,
            program,
            ino = ino.get(),
            "this process holds a lost file lock: it is fenced, with its descendants"
        );
    }
}
