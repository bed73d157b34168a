//! The simulated disk below a node's log. The log's files are on a real filesystem in memory. Simulated are the moment
//! when a flush takes effect, and what a crash leaves of unflushed data: nothing, a part, or some sectors.
//!
//! The image and checkpoints do not use it: they are written and synced as a whole, at moments that the run chooses.

use crate::planted::Planted;
use metad::raft::wal::log_flush::{FlushEnd, FlushWatch};
use parking_lot::{Condvar, Mutex};
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

const SECTOR_BYTES: usize = 512;
/// Durations of a sync, milliseconds.
pub const FAST: Range<u64> = 1..6;
pub const BUSY: Range<u64> = 20..300;
pub const HUNG: Range<u64> = 1_000_000_000..1_000_000_001;
/// Pause between two syncs of metad's disk probe.
const PROBE_PAUSE: u64 = 1_000;

/// Length of each file, by name.
pub type Lengths = BTreeMap<String, u64>;

/// How a node goes down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The process ends. Everything that it has written stays.
    Kill,
    /// Unsynced data is lost or torn.
    PowerLoss,
    /// All unsynced data is lost.
    WorstPowerLoss,
    /// The whole disk is lost.
    Wipe,
}

struct Ended {
    end: FlushEnd,
    /// Lengths of the files when the WAL made this flush.
    lengths: Lengths,
}

struct Pending {
    began: u64,
    at: u64,
    ended: Ended,
}

#[derive(Default)]
struct State {
    started: u64,
    made: u64,
    ended: VecDeque<Ended>,
    pending: VecDeque<Pending>,
    durable: Lengths,
    /// When the last sync of the disk probe began, and when it ends.
    probe: Range<u64>,
    oldest_sync: Duration,
}

pub struct Disk {
    wal: PathBuf,
    planted: Planted,
    state: Mutex<State>,
    ended: Condvar,
}

fn lengths(dir: &Path) -> io::Result<Lengths> {
    let mut found = Lengths::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        found.insert(entry.file_name().to_string_lossy().into_owned(), entry.metadata()?.len());
    }
    Ok(found)
}

impl FlushWatch for Disk {
    fn synced(&self) {
        if !matches!(self.planted, Planted::LyingFsync | Planted::UnsyncedStart) {
            self.state.lock().durable = lengths(&self.wal).expect("the WAL's directory is there");
        }
    }

    fn started(&self) {
        self.state.lock().started += 1;
    }

    fn ended(&self, end: FlushEnd) {
        let lengths = lengths(&self.wal).expect("the WAL's directory is there");
        let mut state = self.state.lock();
        state.made += 1;
        state.ended.push_back(Ended { end, lengths });
        self.ended.notify_all();
    }
}

impl Disk {
    /// `durable`: synced lengths from an earlier process. None: everything in `wal` is synced.
    pub fn new(wal: &Path, planted: Planted, durable: Option<Lengths>) -> Disk {
        let durable = durable.unwrap_or_else(|| lengths(wal).unwrap_or_default());
        let state = State { durable, ..State::default() };
        Disk { wal: wal.to_owned(), planted, state: Mutex::new(state), ended: Condvar::new() }
    }

    /// Waits, in real time, until the WAL has made all flushes that it started. Then chooses when each takes effect.
    pub fn settle(&self, mut latency: impl FnMut() -> u64, now: u64) {
        let mut state = self.state.lock();
        while state.made < state.started {
            self.ended.wait(&mut state);
        }
        while let Some(ended) = state.ended.pop_front() {
            let after = state.pending.back().map_or(0, |last| last.at);
            let at = (now + latency()).max(after);
            state.pending.push_back(Pending { began: now, at, ended });
        }
        if state.probe.end + PROBE_PAUSE <= now {
            state.probe = now..now + latency();
        }
        let probe_began = state.probe.contains(&now).then_some(state.probe.start);
        let began = state.pending.iter().map(|pending| pending.began).chain(probe_began).min();
        state.oldest_sync = Duration::from_millis(now - began.unwrap_or(now));
    }

    /// Age of the oldest unfinished sync.
    pub fn oldest_sync(&self) -> Duration {
        self.state.lock().oldest_sync
    }

    /// Lets all running syncs end with the next step.
    pub fn hurry(&self) {
        let mut state = self.state.lock();
        state.pending.iter_mut().for_each(|pending| pending.at = pending.began);
        state.probe.end = state.probe.start;
    }

    /// Completes the flushes that are due.
    pub fn complete(&self, now: u64) {
        loop {
            let due = {
                let mut state = self.state.lock();
                if state.pending.front().is_none_or(|next| next.at > now) {
                    return;
                }
                let Some(Pending { ended, .. }) = state.pending.pop_front() else { return };
                if self.planted != Planted::LyingFsync {
                    state.durable = ended.lengths.clone();
                }
                ended.end
            };
            // This may start the next flush.
            due.complete();
        }
    }

    pub fn durable(&self) -> Lengths {
        self.state.lock().durable.clone()
    }

    /// Drops flushes that were not completed before a crash.
    pub fn abandon(&self) {
        let (pending, ended) = {
            let mut state = self.state.lock();
            (std::mem::take(&mut state.pending), std::mem::take(&mut state.ended))
        };
        drop((pending, ended));
    }

    /// Writes to `to` what a crash leaves of the log. Returns a description for the trace.
    ///
    /// # Errors
    /// The real filesystem failed.
    pub fn crash(&self, to: &Path, crash: Crash, rng: &mut StdRng) -> io::Result<String> {
        let durable = self.state.lock().durable.clone();
        let (mut story, mut has_lost) = (Vec::new(), false);
        fs::create_dir_all(to)?;
        for (name, length) in lengths(&self.wal)? {
            let synced = durable.get(&name).copied();
            let bytes = fs::read(self.wal.join(&name))?;
            if synced != Some(length) && name.ends_with(".wal") && crash == Crash::Kill {
                story.push(format!("{name}: {} of {length} bytes synced", synced.unwrap_or(0)));
            }
            if crash == Crash::Kill || synced == Some(length) {
                fs::write(to.join(&name), bytes)?;
                continue;
            }
            let (left, how) = match crash {
                // The WAL syncs a full file before it writes to the next one, which it has already made.
                Crash::PowerLoss if has_lost && name.ends_with(".wal") => (Vec::new(), "empty".to_owned()),
                Crash::WorstPowerLoss | Crash::Wipe => {
                    (bytes[..synced.unwrap_or(0) as usize].to_vec(), "the rest lost".to_owned())
                }
                _ => tear(&bytes, synced.unwrap_or(0) as usize, rng),
            };
            story.push(format!("{name}: {} of {length} bytes synced, {how}", synced.unwrap_or(0)));
            has_lost |= name.ends_with(".wal") && left != bytes;
            // A file without any synced data may disappear completely.
            if synced.is_some() || !left.is_empty() || (crash == Crash::PowerLoss && rng.random()) {
                fs::write(to.join(&name), left)?;
            }
        }
        Ok(story.join("; "))
    }
}

/// The synced beginning of a file, with what a power loss leaves of the rest.
fn tear(bytes: &[u8], synced: usize, rng: &mut StdRng) -> (Vec<u8>, String) {
    let synced = synced.min(bytes.len());
    match rng.random_range(0..4) {
        0 => (bytes[..synced].to_vec(), "the rest lost".to_owned()),
        1 => {
            let cut = rng.random_range(synced..=bytes.len());
            (bytes[..cut].to_vec(), format!("cut at {cut}"))
        }
        2 => (bytes.to_vec(), "all there".to_owned()),
        _ => {
            // Sectors reach the disk in any order. A missing sector is zeros: a hole, or the old content.
            let end = match rng.random_bool(0.5) {
                true => bytes.len(),
                false => rng.random_range(synced..=bytes.len()),
            };
            let mut left = bytes[..end].to_vec();
            let mut lost = Vec::new();
            for sector in (synced / SECTOR_BYTES)..end.div_ceil(SECTOR_BYTES) {
                if rng.random_bool(0.5) {
                    let from = (sector * SECTOR_BYTES).max(synced);
                    left[from..((sector + 1) * SECTOR_BYTES).min(end)].fill(0);
                    lost.push(sector);
                }
            }
            (left, format!("to {end}, without sectors {lost:?}"))
        }
    }
}
