//! Which clients have data that nobody else has, as they tell the leader. The table is in memory, and followers
//! keep copies. A stage stays listed after its session, until a mount takes it over.

use crate::metrics::{UNSAVED_BYTES, UNSAVED_SINCE};
use holdfast_proto::pb;
use holdfast_rules::store::{KvRead, StoreError, read};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Write;

/// Stages without a session that are remembered. Beyond it, those of the oldest sessions are forgotten.
const ENDED_MAX: usize = 4096;
/// Entries in one reply.
const LISTED_MAX: usize = 256;
/// The directories of one stage. Longer names are not kept.
const STAGE_BYTES_MAX: usize = 2048;

/// As `pb::UnsavedData`, in the form in which the leader gives it to other nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    volume: u32,
    session: u64,
    host: String,
    mountpoint: String,
    staged_bytes: u64,
    operations: u64,
    /// Seconds since 1970.
    since: i64,
    stage: Vec<String>,
    ended: bool,
}

impl Entry {
    /// `now_ms`: since 1970.
    pub fn new(info: pb::SessionInfo, mut told: pb::Unsaved, now_ms: i64) -> Entry {
        if told.stage.iter().map(|dir| dir.len() + 1).sum::<usize>() > STAGE_BYTES_MAX {
            told.stage = Vec::new();
        }
        let pb::SessionInfo { volume, session, host, mountpoint, .. } = info;
        let pb::Unsaved { staged_bytes, operations, age_ms, stage, fenced: _ } = told;
        let since = now_ms.saturating_sub_unsigned(age_ms).max(0) / 1000;
        Entry { volume, session, host, mountpoint, staged_bytes, operations, since, stage, ended: false }
    }

    /// Whether this mount uploads what the other one has left.
    fn takes_over(&self, other: &Entry) -> bool {
        (self.volume, &self.host) == (other.volume, &other.host)
            && !other.stage.is_empty()
            && other.stage.iter().all(|dir| self.stage.contains(dir))
    }
}

/// The entries of one volume, oldest first.
pub(crate) fn of_volume(all: &[Entry], volume: u32) -> Vec<pb::UnsavedData> {
    let mut found: Vec<_> = all.iter().filter(|entry| entry.volume == volume).collect();
    found.sort_by_key(|entry| entry.since);
    let shown = |Entry { session, host, mountpoint, staged_bytes, operations, since, stage, ended, .. }| {
        let since = Some(pb::TimeSpec { sec: since, nsec: 0 });
        pb::UnsavedData { session, host, mountpoint, staged_bytes, operations, since, stage, ended }
    };
    found.into_iter().take(LISTED_MAX).cloned().map(shown).collect()
}

/// By session.
#[derive(Default)]
pub struct Unsaved(Mutex<BTreeMap<u64, Entry>>);

impl Unsaved {
    /// Takes the report of a live session. `is_attached`: whether a session has a stream.
    pub fn note(&self, told: Entry, is_attached: impl Fn(u64) -> bool) {
        let left: Vec<u64> = self.0.lock().values().filter(|old| told.takes_over(old)).map(|old| old.session).collect();
        // Not under the lock: the hub calls `ended`.
        let left: Vec<u64> = left.into_iter().filter(|session| !is_attached(*session)).collect();
        let mut entries = self.0.lock();
        for session in left.into_iter().chain([told.session]) {
            entries.remove(&session);
        }
        if told.staged_bytes > 0 || told.operations > 0 {
            entries.insert(told.session, told);
        }
    }

    /// A session has ended. Its operations are lost, but its stage is still on its machine.
    pub fn ended(&self, session: u64) {
        let mut entries = self.0.lock();
        let Some(entry) = entries.remove(&session).filter(|entry| entry.staged_bytes > 0) else { return };
        let ended: Vec<u64> = entries.values().filter(|old| old.ended).map(|old| old.session).collect();
        if ended.len() >= ENDED_MAX {
            entries.remove(&ended[0]);
        }
        entries.insert(session, Entry { ended: true, operations: 0, ..entry });
    }

    /// False: nothing is known of this session.
    pub fn forget(&self, session: u64) -> bool {
        self.0.lock().remove(&session).is_some()
    }

    /// Takes the table of the leader.
    pub fn replace(&self, all: Vec<Entry>) {
        *self.0.lock() = all.into_iter().map(|entry| (entry.session, entry)).collect();
    }

    pub(crate) fn live_sessions(&self) -> Vec<u64> {
        self.0.lock().values().filter(|entry| !entry.ended).map(|entry| entry.session).collect()
    }

    pub fn all(&self) -> Vec<Entry> {
        self.0.lock().values().cloned().collect()
    }

    /// Lines for Prometheus. They bypass the recorder, which would keep a series for each machine that ever had one.
    pub fn metrics(&self, view: &dyn KvRead) -> Result<String, StoreError> {
        let (all, mut machines) = (self.all(), BTreeMap::<_, (i64, u64)>::new());
        if all.is_empty() {
            return Ok(String::new());
        }
        let volumes = holdfast_rules::query::background::volumes(view)?;
        for entry in &all {
            let Some(volume) = volumes.iter().find(|volume| volume.id == entry.volume) else { continue };
            let host = entry.host.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            let labels = format!("volume=\"{}\",host=\"{host}\"", volume.name);
            let (since, bytes) = machines.entry(labels).or_insert((entry.since, 0));
            (*since, *bytes) = (entry.since.min(*since), bytes.saturating_add(entry.staged_bytes));
        }
        let (mut times, mut sizes) = (head(UNSAVED_SINCE), head(UNSAVED_BYTES));
        for (labels, (since, bytes)) in machines {
            // A string takes everything.
            let _ = writeln!(times, "{}{{{labels}}} {since}", UNSAVED_SINCE.0);
            let _ = writeln!(sizes, "{}{{{labels}}} {bytes}", UNSAVED_BYTES.0);
        }
        Ok(times + &sizes)
    }
}

fn head((name, help): (&str, &str)) -> String {
    format!("# HELP {name} {help}\n# TYPE {name} gauge\n")
}

/// A client's report with the details of its session. None: the session has ended.
pub fn entry(view: &dyn KvRead, session: u64, told: pb::Unsaved, now_ms: i64) -> Result<Option<Entry>, StoreError> {
    Ok(read::session_details(view, session)?.map(|details| Entry::new(details.info, told, now_ms)))
}
