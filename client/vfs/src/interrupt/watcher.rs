//! Finds the waiting requests whose callers were killed. It has a thread of its own, because /proc can delay a reader.

use super::{Entry, Interrupts};
use crate::process::{dying, has_own_proc};
use holdfast_common::lru::Lru;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Most requests end by themselves within this time, and cost no look at /proc.
const GRACE: Duration = Duration::from_millis(500);
const KILLED_MAX: usize = 4096;
/// The thread ends at most this long after its mount.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// When each thread was last found to be killed. It closes its files one by one, and those get no further grace.
type Killed = Lru<u32, Instant, KILLED_MAX>;

impl Interrupts {
    /// A table that calls `kill` by itself.
    pub fn watched() -> Arc<Interrupts> {
        let table = Arc::<Interrupts>::default();
        if has_own_proc() {
            let weak = Arc::downgrade(&table);
            match thread::Builder::new().name("signals".into()).spawn(move || watch(&weak)) {
                Ok(watcher) => drop(table.watcher.set(watcher.thread().clone())),
                Err(error) => tracing::warn!(%error, "cannot start a thread: killed programs wait for their calls"),
            }
        }
        table
    }

    /// Asks /proc about the callers of the entries that are due. Returns whether any was killed.
    fn check(&self, killed: &mut Killed, is_full_round: bool) -> bool {
        let entries = self.entries.lock();
        let is_known = |entry: &Entry| entry.state.is_killed();
        let is_due = |entry: &Entry| {
            let is_suspect = entry.waiter.needs_polling || entry.state.has_signal();
            let was_killed = killed.peek(&entry.waiter.thread).is_some_and(|at| at.elapsed() < GRACE);
            was_killed || (is_full_round && is_suspect && entry.since.elapsed() >= GRACE)
        };
        let due = entries.iter().filter(|(_, entry)| !is_known(entry) && is_due(entry));
        let mut due: Vec<_> = due.map(|(request, entry)| (*request, entry.waiter.thread)).collect();
        drop(entries);
        due.retain(|(_, thread)| dying::is_killed(*thread));
        for (request, thread) in &due {
            killed.insert(*thread, Instant::now());
            self.kill(*request);
        }
        !due.is_empty()
    }
}

fn watch(table: &Weak<Interrupts>) {
    let mut killed = Killed::default();
    let mut next_round = Instant::now();
    let mut alert_until = Instant::now();
    while let Some(table) = table.upgrade() {
        let now = Instant::now();
        let is_full_round = now >= next_round;
        if is_full_round {
            next_round = now + POLL_INTERVAL;
        }
        if table.check(&mut killed, is_full_round) {
            alert_until = now + POLL_INTERVAL;
        }
        // Each new entry ends a park, but not a sleep. So a busy mount wakes this thread only once a round.
        if now < alert_until {
            thread::park_timeout(POLL_INTERVAL);
            continue;
        }
        if table.entries.lock().is_empty() {
            thread::park_timeout(IDLE_INTERVAL);
        }
        thread::sleep(POLL_INTERVAL);
    }
}
