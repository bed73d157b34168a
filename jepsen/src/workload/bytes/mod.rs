//! Bytes: writers take turns under locks, while bystanders open, stat, map and read without any. Files follow each
//! other in three kinds: one that grows, one that also shrinks, and one whose records are locked one by one.

use super::lock::unknown;
use super::ways::{self, CELL, Way};
use super::{Scene, Workload, about};
use crate::run::recorder::{ClientLog, Done, Recorder};
use crate::run::world::World;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// A file fits into a pipe.
const CELLS_MAX: usize = 30;
const RECORD: usize = 3;
/// Then the next file begins. Each write has a byte of its own.
const WRITES_MAX: usize = 40;
/// Half of them are writers.
const THREADS_A_MOUNT: u64 = 4;
const PAUSE: Duration = Duration::from_millis(15);

/// What the writers of a file tell each other.
#[derive(Default)]
struct Shared {
    number: u64,
    /// Cells.
    size: AtomicUsize,
    writes_count: AtomicUsize,
}

impl Shared {
    fn shrinks(&self) -> bool {
        self.number % 3 == 1
    }

    fn has_records(&self) -> bool {
        self.number % 3 == 2
    }
}

#[derive(Default)]
pub struct Bytes {
    current: Mutex<Arc<Shared>>,
}

struct Client {
    dir: PathBuf,
    thread: u64,
    /// A commit is an fsync.
    syncs: bool,
    dice: StdRng,
    log: ClientLog,
    shared: Arc<Shared>,
}

impl Workload for Bytes {
    fn name(&self) -> &'static str {
        "bytes"
    }

    fn thread_count(&self, world: &World) -> u64 {
        world.mounts.len() as u64 * THREADS_A_MOUNT
    }

    fn work(&self, scene: &Scene, thread: u64) {
        let mount = &scene.world.mounts[(thread / THREADS_A_MOUNT) as usize];
        let client = Client::new(&scene.home(mount, "bytes"), thread, scene.dice(thread), &scene.recorder);
        let syncs = scene.world.has_writeback(mount);
        let (mut client, mut file) = (Client { syncs, ..client }, None);
        while scene.goes_on() {
            scene.pause(about(PAUSE, &mut client.dice));
            let _in_use = mount.in_use();
            file = self.step(&mut client, file);
        }
    }
}

impl Bytes {
    /// The same without faults and without pauses. `dirs`: one empty directory, as several mounts show it.
    pub fn run_in(dirs: &[PathBuf], time: Duration, seed: u64) -> Arc<Recorder> {
        let (bytes, began) = (Bytes::default(), Instant::now());
        let recorder = Recorder::new(began);
        let work = |thread: u64| {
            let (dir, dice) = (&dirs[(thread / THREADS_A_MOUNT) as usize], StdRng::seed_from_u64(seed << 16 | thread));
            let (mut client, mut file) = (Client::new(dir, thread, dice, &recorder), None);
            while began.elapsed() < time {
                file = bytes.step(&mut client, file);
            }
        };
        std::thread::scope(|scope| {
            (0..dirs.len() as u64 * THREADS_A_MOUNT).for_each(|thread| drop(scope.spawn(move || work(thread))));
        });
        recorder
    }

    /// Returns the file if it stays open.
    fn step(&self, client: &mut Client, file: Option<File>) -> Option<File> {
        let mut current = self.current.lock();
        if current.writes_count.load(Relaxed) >= WRITES_MAX {
            *current = Arc::new(Shared { number: current.number + 1, ..Shared::default() });
        }
        let last = std::mem::replace(&mut client.shared, current.clone());
        drop(current);
        let file = file.filter(|_| last.number == client.shared.number);
        if client.is_bystander() {
            return client.look(file);
        }
        // After a failure nobody knows what the file has.
        client.take_turn(file).unwrap_or_else(|| {
            client.shared.writes_count.fetch_max(WRITES_MAX, Relaxed);
            None
        })
    }
}

/// If a later page of a read fails, the kernel returns the count of the bytes before it.
fn may_hide_error(asked: &Range<usize>, count: usize) -> bool {
    const PAGE_BYTES_MIN: usize = 4096;
    (1..asked.len() * CELL).contains(&count) && (asked.start * CELL + count).is_multiple_of(PAGE_BYTES_MIN)
}

impl Client {
    fn new(dir: &Path, thread: u64, dice: StdRng, recorder: &Arc<Recorder>) -> Client {
        Client { dir: dir.into(), thread, syncs: false, dice, log: recorder.client_log(), shared: Arc::default() }
    }

    fn is_bystander(&self) -> bool {
        self.thread % 2 == 1
    }

    /// None: the call has failed.
    fn record(&mut self, f: &str, mut input: Value, call: impl FnOnce() -> io::Result<Value>) -> Option<()> {
        (input["file"], input["mount"]) = (self.shared.number.into(), (self.thread / THREADS_A_MOUNT).into());
        self.log.invoke(f, input);
        let done = call().map_or_else(|error| unknown(&error), Done::Ok);
        let worked = matches!(done, Done::Ok(_)).then_some(());
        self.log.end(done, None);
        worked
    }

    fn act(&mut self, f: &str, input: Value, call: impl FnOnce() -> io::Result<()>) -> Option<()> {
        self.record(f, input, || call().map(|()| json!({})))
    }

    fn open(&mut self, writes: bool) -> Option<File> {
        use std::os::unix::fs::OpenOptionsExt;
        let (path, mut file) = (self.dir.join(self.shared.number.to_string()), None);
        let open = || File::options().read(true).write(writes).custom_flags(libc::O_CREAT).open(path);
        self.act("open", json!({}), || open().map(|opened| file = Some(opened)))?;
        file
    }

    fn way(&mut self) -> Way {
        *ways::ALL.choose(&mut self.dice).expect("there are ways")
    }

    fn read(&mut self, file: &File, cells: Range<usize>) -> Option<()> {
        let way = self.way();
        let records = self.shared.has_records();
        let input = json!({"at": cells.start, "len": cells.len(), "way": format!("{way:?}"), "records": records});
        let read_once =
            |way, skipped| ways::read(file, way, cells.start * CELL + skipped, cells.len() * CELL - skipped);
        let read = |way| -> io::Result<Vec<u8>> {
            let bytes = read_once(way, 0)?;
            // Only the next call tells the end of the file from an error, such as that of a killed mount.
            if may_hide_error(&cells, bytes.len()) {
                read_once(way, bytes.len())?;
            }
            Ok(bytes)
        };
        self.record("read", input, || {
            let bytes = read(way)?;
            // SIGBUS does not tell the end of the file from an error.
            if way == Way::Mapped && bytes.len() < cells.len() * CELL {
                read(Way::Plain)?;
            }
            let values = |cell: &[u8]| match cell[1..] == cell[..cell.len() - 1] {
                true => json!(cell[0]),
                false => cell.chunk_by(u8::eq).map(|run| run[0]).collect(),
            };
            Ok(json!({"cells": bytes.chunks(CELL).map(values).collect::<Value>()}))
        })
    }

    fn size(&mut self, f: &str, call: impl FnOnce() -> io::Result<u64>) -> Option<()> {
        self.record(f, json!({}), || Ok(json!({"size": call()?.div_ceil(CELL as u64)})))
    }

    fn look(&mut self, file: Option<File>) -> Option<File> {
        let file = file.filter(|_| !self.dice.random_ratio(1, 8)).or_else(|| self.open(false))?;
        match self.dice.random_range(0..8) {
            0..3 => self.size("fstat", || Ok(file.metadata()?.len()))?,
            3 => self.act("fsync", json!({}), || file.sync_data())?,
            _ => {}
        }
        let from = if self.dice.random() { 0 } else { self.shared.size.load(Relaxed).saturating_sub(2) };
        self.read(&file, from..CELLS_MAX).map(|()| file)
    }

    fn take_turn(&mut self, file: Option<File>) -> Option<Option<File>> {
        let (file, first) = (file.or_else(|| self.open(true))?, RECORD * self.dice.random_range(0..CELLS_MAX / RECORD));
        let cells = if self.shared.has_records() { first..first + RECORD } else { 0..CELLS_MAX };
        let by_flock = !self.shared.has_records() && self.shared.number.is_multiple_of(2);
        let lock = |kind| match kind {
            _ if !by_flock => ways::lock(&file, kind, cells.start * CELL, cells.len() * CELL),
            libc::F_WRLCK => file.lock(),
            libc::F_RDLCK => file.lock_shared(),
            _ => file.unlock(),
        };
        self.act("acquire", json!({"at": cells.start, "len": cells.len()}), || lock(libc::F_WRLCK))?;
        for _ in 0..self.dice.random_range(1..4) {
            match self.dice.random_range(0..3) {
                0 => self.read(&file, cells.clone())?,
                _ if self.shared.has_records() => self.write(&file, Some(cells.start), RECORD)?,
                _ => self.change(&file)?,
            }
        }
        // A lock that was lost shows only in an fsync.
        if self.syncs || self.dice.random_ratio(1, 4) {
            self.act("commit", json!({"by": "fsync"}), || file.sync_all())?;
        }
        if !by_flock && self.dice.random_ratio(1, 4) {
            self.act("commit", json!({"by": "downgrade"}), || lock(libc::F_RDLCK))?;
        }
        match self.dice.random() {
            true => self.act("commit", json!({"by": "unlock"}), || lock(libc::F_UNLCK)).map(|()| Some(file)),
            false => self.act("commit", json!({"by": "close"}), || Ok(nix::unistd::close(file)?)).map(|()| None),
        }
    }

    fn change(&mut self, mut file: &File) -> Option<()> {
        let size = self.shared.size.load(Relaxed);
        let (at, len) = (self.dice.random_range(0..CELLS_MAX.min(size + 2)), self.dice.random_range(1..6));
        match self.dice.random_range(0..4) {
            0 if self.shared.shrinks() => {
                self.shared.size.store(at, Relaxed);
                self.act("resize", json!({"size": at}), || file.set_len((at * CELL) as u64))
            }
            1 | 2 if size < CELLS_MAX => {
                if len == 1 {
                    self.size("seek", || file.seek(SeekFrom::End(0)))?;
                }
                self.write(file, None, 1)
            }
            _ => self.write(file, Some(at), len.min(CELLS_MAX - at)),
        }
    }

    /// Without `at`, it appends.
    fn write(&mut self, file: &File, at: Option<usize>, len: usize) -> Option<()> {
        let (start, records) = (at.unwrap_or(self.shared.size.load(Relaxed)), self.shared.has_records());
        let may_map = self.shared.size.fetch_max(start + len, Relaxed) >= start + len && !records;
        let way = Some(self.way()).filter(|way| may_map || *way != Way::Mapped).unwrap_or(Way::Plain);
        let value = (self.shared.writes_count.fetch_add(1, Relaxed) % 255 + 1) as u8;
        let name = at.map_or("Append".into(), |_| format!("{way:?}"));
        let input = json!({"at": start, "len": len, "value": value, "way": name, "records": records});
        self.act("write", input, || match at {
            Some(at) => ways::write(file, way, at * CELL, &vec![value; len * CELL]),
            None => ways::append(file, way == Way::Plain, &vec![value; len * CELL]),
        })
    }
}
