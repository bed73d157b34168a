//! A cache of objects on local disks, below `--cache-dir`. It outlives the mount, and all mounts of a volume share it.
//! Objects never change, and each 64 KiB has a checksum. So nothing in it can be stale, and what is damaged is missing.
//!
//! It is never in the way: a write that the disk cannot take at once is left out, and a read that takes too long is
//! answered by the object store.
//!
//! We rejected the crate foyer: it keeps its index in one process, so mounts could not share the cache.

mod directory;
pub mod entry;
mod eviction;
mod listing;
mod offers;
mod room;
pub mod space;

use crate::codec::sums;
use crate::keys::BlockName;
use crate::object::Body;
use bytes::Bytes;
pub use directory::Limits;
use directory::{CacheDir, Wanted};
use entry::{Layout, Slots};
use holdfast_common::memory;
use holdfast_common::metrics::{DISK_HITS, DISK_MISSES};
use holdfast_daemon::process::task;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender, TrySendError};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Written data that waits for one disk.
const QUEUE_BYTES_MAX: usize = 64 << 20;
const QUEUE_JOBS_MAX: usize = 4096;
/// How often a mount looks whether others need room on the disk.
const PAUSE: Duration = Duration::from_secs(1);
/// How long an unmount waits for the disks.
const WRITTEN_WITHIN: Duration = Duration::from_secs(2);
/// How long `holdfast warmup` waits for a disk.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);
const FULL_PAUSE: Duration = Duration::from_millis(10);
/// How often a cache that grows is counted. Mounts of version 0.2 add files without counting them.
const COUNTS_EVERY: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, PartialEq)]
pub struct DiskConfig {
    pub dirs: Vec<PathBuf>,
    /// On all disks together.
    pub bytes_max: u64,
    /// Share of each disk that stays free.
    pub free_ratio: f64,
    /// Keeps only small blocks, and what was read in parts.
    pub only_parts: bool,
    /// How long a read waits for a disk.
    pub timeout: Duration,
}

enum Job {
    Whole(BlockName, Body),
    /// The same for a block that somebody has asked for: it counts as read.
    Wanted(BlockName, Body),
    Some(BlockName, Slots, Bytes),
    Remove(BlockName),
    NoteUse(BlockName),
    /// All earlier jobs are done.
    Tell(oneshot::Sender<()>),
}

/// One disk. Its thread writes.
struct Disk {
    directory: Arc<CacheDir>,
    jobs: SyncSender<Job>,
    queued_bytes: Arc<AtomicUsize>,
}

pub struct DiskCache {
    disks: Vec<Disk>,
    only_parts: bool,
}

impl DiskCache {
    /// `volume` names the directory of this volume on each disk.
    pub fn start(config: &DiskConfig, volume: &str) -> Arc<DiskCache> {
        let bytes_max = config.bytes_max / config.dirs.len().max(1) as u64;
        let limits = Limits { bytes_max, free_ratio: config.free_ratio, timeout: config.timeout };
        let disks = config.dirs.iter().map(|dir| Disk::start(CacheDir::new(dir.join(volume), limits))).collect();
        Arc::new(DiskCache { disks, only_parts: config.only_parts })
    }

    /// How many bytes of whole blocks the disks can keep, with those that they have. Waits for the disks.
    pub async fn capacity(&self) -> u64 {
        let usable = self.disks.iter().filter(|disk| !self.only_parts && !disk.directory.rests());
        let directories: Vec<_> = usable.map(|disk| disk.directory.clone()).collect();
        let sum = move || {
            let each = directories.iter().map(|directory| directory.room.capacity());
            let each: Vec<_> = each.filter(|bytes| *bytes > 0).collect();
            // All disks get equal shares of the blocks, so the smallest is full first.
            each.iter().min().map_or(0, |least| least * each.len() as u64)
        };
        task::spawn_blocking(sum).await.unwrap_or_default()
    }

    /// Tells all who share the directories that a member of this cache group needs its size. Repeat it daily.
    pub async fn offer(&self, group: &str) -> io::Result<()> {
        let directories: Vec<_> = self.disks.iter().map(|disk| disk.directory.clone()).collect();
        let group = group.to_owned();
        let offer = move || directories.iter().map(|directory| directory.room.offer(&group)).collect::<Vec<_>>();
        task::spawn_blocking(offer).await?.into_iter().collect()
    }

    /// Each object has its disk. If one is taken away, the others keep theirs.
    fn disk(&self, name: BlockName) -> Option<&Disk> {
        let weight = |(number, _): &(usize, &Disk)| {
            let mut hasher = DefaultHasher::new();
            (number, name).hash(&mut hasher);
            hasher.finish()
        };
        self.disks.iter().enumerate().max_by_key(weight).map(|(_, disk)| disk)
    }

    pub async fn get(&self, name: BlockName) -> Option<Bytes> {
        self.disk(name)?.read(name, Wanted::Whole).await
    }

    pub async fn get_range(&self, name: BlockName, range: &Range<u64>) -> Option<Bytes> {
        let slots = Layout::of(name)?.slots(range)?;
        self.disk(name)?.read(name, Wanted::Slots(slots)).await
    }

    pub(crate) async fn get_pages(&self, name: BlockName, range: Range<u32>, block_crc32c: u32) -> Option<Bytes> {
        self.disk(name)?.read(name, Wanted::Pages { range, block_crc32c }).await
    }

    /// The disk that keeps an object as a whole. Small blocks are never read in parts.
    fn disk_for_whole(&self, name: BlockName) -> Option<&Disk> {
        self.disk(name).filter(|disk| (!self.only_parts || name.len < sums::BLOCK_BYTES_MIN) && !disk.directory.rests())
    }

    /// Whether a whole object would be kept. Waits for the disk.
    pub async fn takes(&self, name: BlockName) -> bool {
        let Some(directory) = self.disk_for_whole(name).map(|disk| disk.directory.clone()) else { return false };
        let takes = move || Layout::of(name).is_some_and(|layout| directory.room.takes(layout.file_bytes()));
        task::spawn_blocking(takes).await.unwrap_or_default()
    }

    pub fn put(&self, name: BlockName, body: Body) {
        self.disk_for_whole(name).inspect(|disk| disk.push(body.len(), Job::Whole(name, body)));
    }

    /// As `put`, but waits for a disk that does not keep up, and the block counts as read.
    pub async fn put_patiently(&self, name: BlockName, body: Body) {
        if let Some(disk) = self.disk_for_whole(name) {
            // The caller's `catch_up` finds that the disk hangs.
            let _ = tokio::time::timeout(CATCH_UP_MAX, disk.push_patiently(body.len(), Job::Wanted(name, body))).await;
        }
    }

    pub fn put_range(&self, name: BlockName, range: &Range<u64>, bytes: Bytes) {
        let slots = Layout::of(name).and_then(|layout| layout.slots(range));
        if let (Some(slots), Some(disk)) = (slots, self.disk(name)) {
            disk.push(bytes.len(), Job::Some(name, slots, bytes));
        }
    }

    /// Lets a block count as read now, if it is here.
    pub fn note_use(&self, name: BlockName) {
        self.disk(name).inspect(|disk| disk.push(0, Job::NoteUse(name)));
    }

    pub fn remove(&self, name: BlockName) {
        self.disk(name).inspect(|disk| disk.push(0, Job::Remove(name)));
    }

    /// Waits for the jobs that are queued. False: a disk hangs.
    pub async fn catch_up(&self) -> bool {
        let all = self.disks.iter().map(async |disk| {
            let (done, is_done) = oneshot::channel();
            disk.push_patiently(0, Job::Tell(done)).await;
            // A disk that rests drops the job.
            let _ = is_done.await;
        });
        tokio::time::timeout(CATCH_UP_MAX, futures::future::join_all(all)).await.is_ok()
    }

    /// The same for an unmount, which leaves a slow disk behind.
    pub async fn written(&self) {
        let _ = tokio::time::timeout(WRITTEN_WITHIN, self.catch_up()).await;
    }

    pub fn has(&self, name: BlockName, range: &Range<u64>) -> bool {
        let Some(layout) = Layout::of(name) else { return false };
        let slots = layout.slots(range);
        slots.is_some_and(|slots| self.disk(name).is_some_and(|disk| disk.directory.has(name, layout, slots)))
    }
}

impl Disk {
    fn start(directory: Arc<CacheDir>) -> Disk {
        let (jobs, queue) = mpsc::sync_channel(QUEUE_JOBS_MAX);
        let queued_bytes = Arc::new(AtomicUsize::new(0));
        let (writes_to, queued) = (directory.clone(), queued_bytes.clone());
        let writer =
            Writer { directory: writes_to, queued_bytes: queued, counted: None, has_grown: false, is_full: false };
        let started = std::thread::Builder::new().name("disk-cache".into()).spawn(move || writer.run(&queue));
        if let Err(error) = started {
            tracing::warn!(%error, "nothing is added to the disk cache: cannot start a thread");
        }
        Disk { directory, jobs, queued_bytes }
    }

    async fn read(&self, name: BlockName, wanted: Wanted) -> Option<Bytes> {
        // Who misses pages asks for their part next.
        let misses = u64::from(!matches!(wanted, Wanted::Pages { .. }));
        let Some(hit) = self.directory.read(name, wanted).await else {
            metrics::counter!(DISK_MISSES).increment(misses);
            return None;
        };
        metrics::counter!(DISK_HITS).increment(1);
        if !hit.is_noted {
            self.push(0, Job::NoteUse(name));
        }
        Some(hit.bytes)
    }

    /// Leaves the job out if the disk does not keep up.
    fn push(&self, bytes: usize, job: Job) {
        self.offer(bytes, job);
    }

    async fn push_patiently(&self, bytes: usize, mut job: Job) {
        while let Some(again) = self.offer(bytes, job) {
            job = again;
            tokio::time::sleep(FULL_PAUSE).await;
        }
    }

    /// Returns the job if the queue is full.
    fn offer(&self, bytes: usize, job: Job) -> Option<Job> {
        if self.directory.rests() {
            return None;
        }
        let fits = self.queued_bytes.fetch_add(bytes, Relaxed) + bytes <= memory::fitted_for_blocks(QUEUE_BYTES_MAX);
        let refusal = if fits { self.jobs.try_send(job).err()? } else { TrySendError::Full(job) };
        self.queued_bytes.fetch_sub(bytes, Relaxed);
        match refusal {
            TrySendError::Full(job) => Some(job),
            TrySendError::Disconnected(_) => None,
        }
    }
}

/// Writes to one disk, and keeps its cache within the limits.
struct Writer {
    directory: Arc<CacheDir>,
    queued_bytes: Arc<AtomicUsize>,
    /// When the cache was counted. None: not yet.
    counted: Option<Instant>,
    /// Something was written since.
    has_grown: bool,
    /// The disk has refused a write since.
    is_full: bool,
}

impl Writer {
    fn run(mut self, queue: &Receiver<Job>) {
        if let Err(error) = self.directory.room.prepare() {
            self.directory.rest(&error.to_string());
        }
        loop {
            match queue.recv_timeout(PAUSE) {
                Ok(job) => self.work(job),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            self.look();
        }
    }

    fn work(&mut self, job: Job) {
        let directory = &self.directory;
        let (bytes, done) = match job {
            Job::Whole(name, body) => (body.len(), directory.write(name, &body)),
            Job::Wanted(name, body) => (body.len(), directory.write(name, &body).map(|()| directory.note_use(name))),
            Job::Some(name, slots, bytes) => (bytes.len(), directory.write_some(name, slots, &bytes)),
            Job::Remove(name) => (0, directory.remove(name)),
            Job::NoteUse(name) => return directory.note_use(name),
            Job::Tell(done) => return done.send(()).unwrap_or_default(),
        };
        self.queued_bytes.fetch_sub(bytes, Relaxed);
        self.has_grown |= bytes > 0;
        if let Err(error) = done {
            self.failed(&error);
        }
    }

    fn failed(&mut self, error: &io::Error) {
        match error.kind() {
            // The store has sent a damaged object, which is no fault of the disk.
            ErrorKind::InvalidData => {}
            // Somebody removes the cache just now. The next write makes it again.
            ErrorKind::NotFound => {}
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => self.is_full = true,
            _ => self.directory.rest(&error.to_string()),
        }
    }

    /// Makes room that no write has asked for: for a smaller size than before, and for others on the disk.
    fn look(&mut self) {
        let is_due = |since: Duration| {
            since >= PAUSE
                && (self.is_full || (self.has_grown && since > COUNTS_EVERY) || self.directory.room.is_needed())
        };
        if self.directory.rests() || !self.counted.is_none_or(|counted| is_due(counted.elapsed())) {
            return;
        }
        let done = self.directory.room.tidy(self.is_full);
        (self.counted, self.has_grown, self.is_full) = (Some(Instant::now()), false, false);
        if let Err(error) = done {
            self.failed(&error);
        }
    }
}

#[cfg(test)]
#[path = "disk/disk_test.rs"]
mod tests;
