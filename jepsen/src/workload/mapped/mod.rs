//! Mapped: several processes on each mount keep one file mapped, store versions into its slots, and call msync. After
//! the run, a new mount reads the slots back.
//!
//! - `mapped-records`: a slot is a whole page. All processes take turns at it, under an fcntl lock.
//! - `mapped-rows`: a slot is a part of a page, and belongs to one process. Nobody locks anything.
//!
//! Invariant: a mapping lasts for many changes by other mounts. A fresh one for each store would have no old pages.

pub(crate) mod worker;

use super::lock::unknown;
use super::{Scene, Workload, about};
use crate::run::recorder::{ClientLog, Done};
use crate::run::world::{World, errno_name};
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use worker::{Layout, Order, Versions, Worker};

pub(crate) const RECORDS: &str = "mapped-records";
pub(crate) const ROWS: &str = "mapped-rows";

const PROCESSES_A_MOUNT: u64 = 3;
const PAUSE: Duration = Duration::from_millis(2);
/// A mount that was killed refuses each open at once.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(200);
/// Then the next file begins.
const UPDATES_MAX: u64 = 1000;
const RECORDS_COUNT: usize = 8;
const ROW_BYTES: usize = 1000;
/// Files take turns. The first has several chunks. In the second, a process meets its pages again and again.
const ROWS_COUNTS: [usize; 2] = [400_000, 400];
const ROWS_IN_AN_UPDATE: usize = 3;
/// One operation reads so many slots back, so that it stays within the time limit of a call.
const READ_BACK_SLOTS_MAX: usize = 50;

pub struct Mapped {
    has_locks: bool,
    /// The number of the file that all processes use.
    current: AtomicU64,
    last_version: AtomicU64,
    files: Mutex<BTreeMap<u64, Updated>>,
}

/// What was sent to one file.
#[derive(Default)]
struct Updated {
    count: u64,
    slots: BTreeSet<usize>,
}

/// One process, and the thread that records what it does.
struct Client<'a> {
    workload: &'a Mapped,
    log: &'a mut ClientLog,
    dice: &'a mut StdRng,
    worker: Worker,
    file: u64,
    /// The rows of this process are those with this remainder of a division by `processes_count`.
    number: usize,
    processes_count: usize,
}

impl Workload for Mapped {
    fn name(&self) -> &'static str {
        if self.has_locks { RECORDS } else { ROWS }
    }

    fn thread_count(&self, world: &World) -> u64 {
        world.mounts.len() as u64 * PROCESSES_A_MOUNT
    }

    fn work(&self, scene: &Scene, thread: u64) {
        let mount = &scene.world.mounts[(thread / PROCESSES_A_MOUNT) as usize];
        let home = scene.home(mount, self.name());
        let mut dice = scene.dice(thread);
        let mut log = scene.recorder.client_log();
        while scene.goes_on() {
            let mut client = Client {
                workload: self,
                log: &mut log,
                dice: &mut dice,
                worker: Worker::start(),
                file: self.current.load(Relaxed),
                number: thread as usize,
                processes_count: self.thread_count(&scene.world) as usize,
            };
            let mut has_worked = {
                let _in_use = mount.in_use();
                client.open(&home).is_some()
            };
            while has_worked && client.is_current() && scene.goes_on() {
                scene.pause(about(PAUSE, client.dice));
                let _in_use = mount.in_use();
                has_worked = if self.has_locks { client.take_turn() } else { client.update_rows() }.is_some();
            }
            // After a loss, a file fails until all processes of the mount have closed it. So they all move on.
            self.current.fetch_max(client.file + 1, Relaxed);
            if !has_worked {
                drop(client);
                scene.pause(PAUSE_AFTER_FAILURE);
            }
        }
    }

    fn finish(&self, scene: &Scene) {
        let mut log = scene.recorder.client_log();
        let cold = scene.world.cold();
        for (&number, updated) in self.files.lock().iter() {
            let path = cold.dir.join(self.name()).join(number.to_string());
            let slots: Vec<usize> = updated.slots.iter().copied().collect();
            for slots in slots.chunks(READ_BACK_SLOTS_MAX) {
                let read = || match read_back(&path, self.layout(number), slots) {
                    Ok(saw) => Done::Ok(json!({"saw": saw})),
                    // All faults are healed, so any error is a final answer.
                    Err(error) => Done::Refused(errno_name(&error)),
                };
                log.record("read-back", json!({"file": number, "slots": slots}), read);
            }
        }
    }
}

fn read_back(path: &Path, layout: Layout, slots: &[usize]) -> io::Result<Versions> {
    let file = File::open(path)?;
    slots.iter().map(|slot| layout.read(&file, *slot)).collect()
}

impl Mapped {
    pub fn records() -> Mapped {
        Mapped { has_locks: true, ..Mapped::rows() }
    }

    pub fn rows() -> Mapped {
        Mapped { has_locks: false, current: 0.into(), last_version: 0.into(), files: Mutex::default() }
    }

    fn layout(&self, file: u64) -> Layout {
        if self.has_locks {
            return Layout { slot_bytes: worker::page_bytes(), slots_count: RECORDS_COUNT };
        }
        Layout { slot_bytes: ROW_BYTES, slots_count: ROWS_COUNTS[file as usize % ROWS_COUNTS.len()] }
    }

    fn note_update(&self, file: u64, slots: &[usize]) {
        let mut files = self.files.lock();
        let updated = files.entry(file).or_default();
        updated.slots.extend(slots);
        updated.count += 1;
        if updated.count >= UPDATES_MAX {
            self.current.fetch_max(file + 1, Relaxed);
        }
    }
}

impl Client<'_> {
    fn is_current(&self) -> bool {
        self.workload.current.load(Relaxed) == self.file
    }

    /// None: the call has failed.
    fn record(&mut self, f: &str, mut input: Value, order: &Order) -> Option<()> {
        input["file"] = self.file.into();
        input["mount"] = (self.number as u64 / PROCESSES_A_MOUNT).into();
        self.log.invoke(f, input);
        let replied = self.worker.ask(order);
        let done = match &replied {
            Ok(saw) if saw.is_empty() => Done::Ok(json!({})),
            Ok(saw) => Done::Ok(json!({"saw": saw})),
            Err(error) => unknown(error),
        };
        self.log.end(done, None);
        replied.ok().map(drop)
    }

    fn open(&mut self, home: &Path) -> Option<()> {
        let order = Order::Open { path: home.join(self.file.to_string()), layout: self.workload.layout(self.file) };
        self.record("open", json!({}), &order)
    }

    fn update(&mut self, slots: Vec<usize>) -> Option<()> {
        self.workload.note_update(self.file, &slots);
        let version = self.workload.last_version.fetch_add(1, Relaxed) + 1;
        let by_pread = self.dice.random();
        let input = json!({"slots": slots, "version": version, "by_pread": by_pread});
        self.record("update", input, &Order::Update { slots, version, by_pread })
    }

    fn take_turn(&mut self) -> Option<()> {
        let slot = self.dice.random_range(0..RECORDS_COUNT);
        self.record("acquire", json!({"slot": slot}), &Order::Lock { slot })?;
        for _ in 0..self.dice.random_range(1..=2) {
            if self.is_current() {
                self.update(vec![slot])?;
            }
        }
        self.record("release", json!({"slot": slot}), &Order::Unlock { slot })
    }

    fn update_rows(&mut self) -> Option<()> {
        let own_count = self.workload.layout(self.file).slots_count / self.processes_count;
        let draw = |_| self.dice.random_range(0..own_count) * self.processes_count + self.number;
        let rows: BTreeSet<usize> = (0..ROWS_IN_AN_UPDATE).map(draw).collect();
        self.update(rows.into_iter().collect())
    }
}
