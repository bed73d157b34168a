//! CacheDir: the directory of one volume on one disk of the cache. Files appear and disappear under the hands of other
//! mounts, so the directory itself is the only list. A disk that is full, slow, read-only or gone is left out for a
//! while.

use super::entry::{self, Layout, Slots};
use super::listing;
use super::room::{Room, unless_gone};
use crate::codec::sums;
use crate::disk_health::DiskHealth;
use crate::keys::BlockName;
use crate::object::Body;
use bytes::Bytes;
use holdfast_common::metrics::DISK_LATE;
use holdfast_daemon::process::task;
use std::fs::{self, File, FileTimes, OpenOptions};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::Semaphore;

/// A disk that has failed is left out for so long.
const REST: Duration = Duration::from_secs(30);
/// Reads at the same time. Those of a disk that hangs keep their places.
const READS_MAX: usize = 64;
/// A read is noted not more often than this.
const NOTED_EVERY: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub bytes_max: u64,
    /// Share of the disk that stays free for others.
    pub free_ratio: f64,
    /// How long a read waits for the disk.
    pub timeout: Duration,
}

/// What is read of an object.
pub enum Wanted {
    Whole,
    Slots(Slots),
    Pages { range: Range<u32>, block_crc32c: u32 },
}

pub struct Hit {
    pub bytes: Bytes,
    /// False: call `note_use`. That is a write, for which no reader must wait.
    pub is_noted: bool,
}

#[derive(Debug)]
pub struct CacheDir {
    dir: PathBuf,
    pub room: Room,
    timeout: Duration,
    health: Arc<DiskHealth>,
    places: Arc<Semaphore>,
    unfinished: AtomicU64,
    /// Reads that have found their bytes.
    hits: AtomicU64,
}

impl CacheDir {
    pub fn new(dir: PathBuf, limits: Limits) -> Arc<CacheDir> {
        let (places, unfinished) = (Arc::new(Semaphore::new(READS_MAX)), AtomicU64::new(0));
        let (room, timeout) = (Room::new(dir.clone(), limits.bytes_max, limits.free_ratio), limits.timeout);
        let health = Arc::default();
        Arc::new(CacheDir { dir, room, timeout, health, places, unfinished, hits: 0.into() })
    }

    fn path(&self, name: BlockName) -> PathBuf {
        listing::path(&self.dir, name)
    }

    pub fn rests(&self) -> bool {
        self.health.is_left_out()
    }

    pub fn rest(&self, why: &str) {
        if !self.rests() {
            self.warn(why);
            self.health.rest(REST);
        }
    }

    fn warn(&self, why: &str) {
        let dir = self.dir.display();
        tracing::warn!(%dir, why, "the disk cache fails: its blocks come from the object store for a while");
    }

    // ---- reading -----------------------------------------------------------------------------------------------

    /// The whole object, or some pieces of it. None: they are not here, or not in time.
    pub async fn read(self: &Arc<Self>, name: BlockName, wanted: Wanted) -> Option<Hit> {
        let layout = Layout::of(name).filter(|_| !self.rests())?;
        let (this, hits) = (self.clone(), self.hits.load(Relaxed));
        let (operation, waiter) = self.health.begin();
        // A read that never gets a place is overdue too, so this task keeps the operation as well.
        let running = operation.clone();
        let read = async {
            let place = self.places.clone().acquire_owned().await.ok()?;
            let work = task::spawn_blocking(move || {
                let _place = place;
                let _running = running;
                this.read_now(&this.path(name), layout, wanted)
            });
            work.await.ok()
        };
        match tokio::time::timeout(self.timeout, read).await {
            Ok(Some(Ok(found))) => return found,
            Ok(Some(Err(error))) => self.rest(&error.to_string()),
            Ok(None) => {}
            Err(_) => {
                metrics::counter!(DISK_LATE).increment(1);
                // A disk that is only busy shares the reads with the store.
                if self.hits.load(Relaxed) == hits {
                    waiter.give_up();
                    self.warn("it does not answer");
                }
            }
        }
        None
    }

    fn read_now(&self, path: &Path, layout: Layout, wanted: Wanted) -> io::Result<Option<Hit>> {
        let file = match open_unnoted(path) {
            Ok(file) => file,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let found = match wanted {
            Wanted::Whole => entry::read_whole(&file, layout)?,
            Wanted::Slots(slots) => entry::read_some(&file, layout, slots)?,
            Wanted::Pages { range, block_crc32c } => entry::read_pages(&file, layout, range, block_crc32c)?,
        };
        let Some(bytes) = found else { return Ok(None) };
        let is_noted = file.metadata()?.accessed()?.elapsed().is_ok_and(|ago| ago < NOTED_EVERY);
        self.hits.fetch_add(1, Relaxed);
        Ok(Some(Hit { bytes, is_noted }))
    }

    pub fn has(&self, name: BlockName, layout: Layout, slots: Slots) -> bool {
        !self.rests()
            && open_unnoted(&self.path(name)).and_then(|file| entry::has(&file, layout, slots)).unwrap_or_default()
    }

    // ---- writing, on the thread of the disk --------------------------------------------------------------------

    /// # Errors
    /// The disk does not take it.
    pub fn write(&self, name: BlockName, body: &Body) -> io::Result<()> {
        let Some(layout) = Layout::of(name) else { return Ok(()) };
        let Some(turn) = self.room.reserve(layout.file_bytes())? else { return Ok(()) };
        let path = self.path(name);
        // Others must not see half of it, and may write the same.
        let number = self.unfinished.fetch_add(1, Relaxed);
        let beside = path.with_file_name(format!("{}.{}-{number}", name.last_part(), std::process::id()));
        let written = self.create(&beside).and_then(|file| {
            drop(turn);
            entry::write_whole(&file, layout, body, false)?;
            // Small blocks are always read whole.
            if name.len >= sums::BLOCK_BYTES_MIN {
                entry::write_page_sums(&file, layout, body)?;
            }
            file.set_times(FileTimes::new().set_accessed(UNIX_EPOCH))?;
            fs::rename(&beside, &path)
        });
        written.inspect_err(|_| drop(fs::remove_file(&beside)))
    }

    /// # Errors
    /// The disk does not take it.
    pub fn write_some(&self, name: BlockName, slots: Slots, bytes: &[u8]) -> io::Result<()> {
        let Some(layout) = Layout::of(name) else { return Ok(()) };
        let Some(turn) = self.room.reserve(entry::part_bytes(bytes.len()))? else { return Ok(()) };
        let file = self.create(&self.path(name))?;
        drop(turn);
        let is_new = file.metadata()?.len() == 0;
        entry::write_some(&file, layout, slots, bytes)?;
        if is_new { file.set_times(FileTimes::new().set_accessed(UNIX_EPOCH)) } else { Ok(()) }
    }

    fn create(&self, path: &Path) -> io::Result<File> {
        let open = || OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path);
        match open() {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                // Not its parents: `Room` knows whether their disk is mounted.
                let directory = path.parent().unwrap_or(&self.dir);
                fs::create_dir(directory).or_else(|error| match error.kind() {
                    ErrorKind::AlreadyExists => Ok(()),
                    _ => Err(error),
                })?;
                open()
            }
            opened => opened,
        }
    }

    /// The time of the last read decides what stays (eviction.rs).
    pub fn note_use(&self, name: BlockName) {
        let now = FileTimes::new().set_accessed(SystemTime::now());
        // A read-only disk still has its blocks.
        let _ = open_unnoted(&self.path(name)).and_then(|file| file.set_times(now));
    }

    pub fn remove(&self, name: BlockName) -> io::Result<()> {
        fs::remove_file(self.path(name)).or_else(unless_gone)
    }
}

/// Only `note_use` moves the time of the last read.
fn open_unnoted(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).custom_flags(libc::O_NOATIME).open(path)
}
