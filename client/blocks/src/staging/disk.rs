//! DiskStage: with `--stage-size`, new blocks wait on a local disk for their upload, and metadata names them meanwhile.
//! Uploads go oldest first. The id of such a slice tells readers that a missing block may still come.
//!
//! Invariants:
//! - A block is synced here before metadata names it, and stays until the store has it or nobody needs it.
//! - After a crash only uploads are left to do. Objects never change, so these uploads overwrite nobody's data.
//!
//! The stage leaves half of `--free-space-ratio` free, so the cache makes room for it. Its files have the format of the
//! cache: with checksums, and encrypted if the volume is. If another mount has deleted the slice meanwhile, the late
//! object is garbage, which `holdfast gc` finds.
//!
//! We rejected commits that wait for their uploads in a local journal. For minutes, other clients would either see a
//! closed file as short, or could not even list its directory. And after a crash, a replay would have to choose between
//! the closed file and what others have written since.

mod backlog;
mod directory;

use crate::bucket::Bucket;
use crate::cache::disk::DiskCache;
use crate::codec::cipher::{self, Cipher};
use crate::error::BlockError;
use crate::keys::BlockName;
use crate::object::{Body, ObjectError, aside};
use backlog::{Backlog, Waiting};
use bytes::Bytes;
use directory::StageDir;
pub use directory::Staged;
use holdfast_common::loss_queue::LossQueue;
use holdfast_common::metrics;
use holdfast_daemon::process::task;
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::pb::LossCause;
use parking_lot::Mutex;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fmt, io};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

/// Timeout of an operation on a disk, if the mount can do without it: a removal, or a write while the store works.
const LATE: Duration = Duration::from_secs(3);
/// Timeout of the others: the read of a block's only copy, or a write while the store fails too.
const PATIENCE: Duration = Duration::from_secs(20);
/// Pause after an upload has failed.
const PAUSE: Duration = Duration::from_secs(1);
/// A block that the disk has not given back in so many attempts is set aside, so that other files can be synced.
const READS_MAX: usize = 3;
/// How often a mount looks for the blocks of mounts that have ended, and tries a disk that has failed.
const ADOPTS_EVERY: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct StageConfig {
    /// The volume's directory for staged blocks on each disk.
    pub dirs: Vec<PathBuf>,
    /// On all disks together. 0: this mount only uploads what other mounts have left.
    pub bytes_max: u64,
    /// Share of each disk that stays free.
    pub free_ratio: f64,
    pub uploads_max: usize,
    pub cipher: Option<Arc<Cipher>>,
    /// Gets each block after its upload.
    pub cache: Arc<DiskCache>,
}

pub struct DiskStage {
    config: StageConfig,
    bucket: Bucket,
    disks: Vec<StageDir>,
    backlog: Mutex<Backlog>,
    changed: Notify,
    stopped: CancellationToken,
    /// The files of lost blocks, for the cluster's record.
    pub loss_queue: LossQueue,
}

impl fmt::Debug for DiskStage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskStage").field("bucket", &self.bucket).finish_non_exhaustive()
    }
}

impl DiskStage {
    /// Takes over the blocks of ended mounts, and uploads until `stop`.
    pub async fn start(bucket: impl Into<Bucket>, config: StageConfig) -> Arc<DiskStage> {
        DiskStage::resume(bucket, config, Vec::new()).await
    }

    /// The same for the next process of a mount. It keeps what the last one has `locked`, so no other mount can take
    /// blocks for which an fsync must wait here.
    pub async fn resume(
        bucket: impl Into<Bucket>,
        config: StageConfig,
        mut locked: Vec<(PathBuf, File)>,
    ) -> Arc<DiskStage> {
        let disks: Vec<_> = config.dirs.iter().map(|dir| StageDir::new(dir.clone(), config.free_ratio)).collect();
        disks.iter().for_each(|disk| disk.inherit(&mut locked));
        let (bucket, backlog, changed) = (bucket.into(), Mutex::default(), Notify::new());
        let stopped = CancellationToken::new();
        let loss_queue = LossQueue::default();
        let stage = Arc::new(DiskStage { config, bucket, disks, backlog, changed, stopped, loss_queue });
        let if_given_up = stage.stopped.clone().drop_guard();
        for _ in 0..stage.config.uploads_max {
            task::spawn(stage.stopped.clone().run_until_cancelled_owned(stage.clone().upload_for_ever()));
        }
        let looks = (0..stage.disks.len()).map(|disk| {
            let (looked, has_looked) = oneshot::channel();
            task::spawn(stage.stopped.clone().run_until_cancelled_owned(stage.clone().adopt_for_ever(disk, looked)));
            has_looked
        });
        // A disk that hangs must not keep the volume from being mounted.
        let _ = timeout(PATIENCE, futures::future::join_all(looks)).await;
        if_given_up.disarm();
        stage
    }

    /// Ends the uploads. When the stage is dropped, another one can take over the blocks that are left.
    pub fn stop(&self) {
        self.stopped.cancel();
    }

    pub fn takes_blocks(&self) -> bool {
        self.config.bytes_max > 0
    }

    /// The volume's directory on each disk.
    pub fn dirs(&self) -> &[PathBuf] {
        &self.config.dirs
    }

    /// The directories of this mount, with the descriptors that have their locks.
    pub fn locked(&self) -> impl Iterator<Item = (&Path, &File)> {
        self.disks.iter().filter_map(StageDir::locked)
    }

    /// The bytes that only these disks have, and the age of the oldest ones.
    pub fn unsaved(&self) -> (u64, Duration) {
        let now = since_1970(SystemTime::now());
        self.backlog.lock().unsaved().fold((0, Duration::ZERO), |(bytes, age), waiting| {
            (bytes + u64::from(waiting.block.name.len), age.max(now.saturating_sub(waiting.written)))
        })
    }

    /// Whether no block waits, and none is lost.
    pub fn is_empty(&self) -> bool {
        let backlog = self.backlog.lock();
        backlog.size().0 == 0 && !backlog.has_lost(None)
    }

    /// Makes a block durable on a disk, or in the store if the disk is late. False: neither has it, so upload it.
    pub async fn take(self: &Arc<Self>, block: Staged, body: Body) -> bool {
        let first = block.name.slice_id as usize + block.name.index as usize;
        let mut disks = (0..self.disks.len()).map(|step| (first + step) % self.disks.len());
        let Some(disk) = disks.find(|disk| !self.disks[*disk].rests()) else { return false };
        if !self.backlog.lock().reserve(block.name, self.config.bytes_max) {
            return false;
        }
        let deadline = Instant::now() + PATIENCE;
        let (operation, waiter) = self.disks[disk].health.begin();
        // Locked during the upload, so that a write that ends meanwhile starts no second one.
        let is_uploaded = Arc::new(tokio::sync::Mutex::new(false));
        let mut write = task::spawn_blocking({
            let this = self.clone();
            let body = body.clone();
            let is_uploaded = is_uploaded.clone();
            move || {
                let written = this.disks[disk].write(block, &cipher::for_disk(&this.config.cipher, block.name, body));
                drop(operation);
                let is_uploaded = *is_uploaded.blocking_lock();
                this.end_write(block, disk, written, is_uploaded)
            }
        });
        if let Ok(is_staged) = timeout(LATE, &mut write).await {
            return is_staged.unwrap_or(false);
        }
        let mut upload = is_uploaded.lock().await;
        *upload = self.bucket.put(block.name, body, None).await.is_ok();
        if *upload {
            waiter.give_up();
            self.disks[disk].warn(&"a write is late, so its block went to the store");
            return true;
        }
        drop(upload);
        if let Ok(is_staged) = timeout_at(deadline.max(Instant::now() + LATE), write).await {
            return is_staged.unwrap_or(false);
        }
        // If the write still ends, its block is uploaded a second time, with the same bytes.
        waiter.give_up();
        self.disks[disk].warn(&"a write does not end");
        false
    }

    /// Runs on the thread of the write. Returns whether the block now waits for its upload.
    fn end_write(&self, block: Staged, disk: usize, written: io::Result<()>, is_uploaded: bool) -> bool {
        let is_staged = written.is_ok() && !is_uploaded;
        self.change(|backlog| {
            backlog.release(block.name);
            if is_staged {
                backlog.push(Waiting { block, disk, written: since_1970(SystemTime::now()) });
            }
        });
        match written {
            Err(error) => self.disks[disk].rest(&error),
            Ok(()) if is_uploaded => drop(self.disks[disk].path(block).and_then(std::fs::remove_file)),
            Ok(()) => {}
        }
        is_staged
    }

    /// Waits until the store has all blocks that were taken before this call.
    ///
    /// # Errors
    /// An upload has failed meanwhile, or a block of this inode was damaged on the disk. None: of any inode.
    pub async fn drain(&self, ino: Option<u64>) -> Result<(), ObjectError> {
        let (through, failures) = {
            let backlog = self.backlog.lock();
            (backlog.newest(), backlog.failures)
        };
        let failure = |why| ObjectError::unavailable(format!("{why}: see the log of the mount"));
        let outcome = |backlog: &mut Backlog| match backlog.is_done(through) {
            true if backlog.has_lost(ino) => Some(Err(failure("a staged block was damaged on the disk"))),
            true => Some(Ok(())),
            false => (backlog.failures != failures)
                .then(|| Err(backlog.full.clone().unwrap_or_else(|| failure("staged blocks cannot be uploaded")))),
        };
        self.until(outcome).await
    }

    /// Whether blocks that were written to this inode wait here, or were lost here.
    pub fn has_blocks_of(&self, ino: u64) -> bool {
        let backlog = self.backlog.lock();
        backlog.has_blocks_of(ino) || backlog.has_lost(Some(ino))
    }

    /// A file was truncated to nothing, so it misses no block any more.
    pub fn emptied(&self, ino: u64) {
        self.backlog.lock().emptied(ino);
    }

    fn change<T>(&self, change: impl FnOnce(&mut Backlog) -> T) -> T {
        let mut backlog = self.backlog.lock();
        let result = change(&mut backlog);
        let (blocks, bytes) = backlog.size_on_disk();
        metrics::staged(blocks, bytes);
        drop(backlog);
        self.changed.notify_waiters();
        result
    }

    async fn until<T>(&self, find: impl Fn(&mut Backlog) -> Option<T>) -> T {
        loop {
            // Made first, so that no change is missed.
            let changed = self.changed.notified();
            if let Some(found) = find(&mut self.backlog.lock()) {
                return found;
            }
            changed.await;
        }
    }

    async fn adopt_for_ever(self: Arc<Self>, disk: usize, looked: oneshot::Sender<()>) {
        let mut looked = Some(looked);
        loop {
            let this = self.clone();
            let adopt = move || this.disks[disk].adopt(|block| this.adopted(block, disk));
            if let Ok(Err(error)) = aside(adopt).await {
                self.disks[disk].rest(&error);
            }
            drop(looked.take());
            let unread = self.backlog.lock().next_unread();
            if let Some(waiting) = unread
                && self.read(waiting).await.is_ok()
            {
                self.change(Backlog::take_up_unread);
            }
            tokio::time::sleep(ADOPTS_EVERY).await;
        }
    }

    fn adopted(&self, block: Staged, disk: usize) {
        let modified = self.disks[disk].path(block).and_then(|path| path.metadata()?.modified());
        let written = since_1970(modified.unwrap_or_else(|_| SystemTime::now()));
        self.change(|backlog| backlog.push(Waiting { block, disk, written }));
    }

    async fn upload_for_ever(self: Arc<Self>) {
        loop {
            let waiting = self.until(Backlog::begin_next).await;
            let name = waiting.block.name;
            while let Err(error) = self.upload(waiting).await {
                tracing::error!(key = name.key(), %error, "a staged block is not uploaded yet; it stays on the disk");
                if !self.bucket.waits_after(&error) {
                    let full = Some(error).filter(ObjectError::is_full);
                    self.change(|backlog| (backlog.failures, backlog.full) = (backlog.failures + 1, full));
                }
                tokio::time::sleep(PAUSE).await;
            }
            self.change(|backlog| backlog.remove(name));
        }
    }

    async fn upload(&self, waiting: Waiting) -> Result<(), ObjectError> {
        let name = waiting.block.name;
        match self.read_patiently(waiting).await {
            Ok(Some((on_disk, plain))) => {
                let body = Body { bytes: plain.slice(..name.len as usize), tail: plain.slice(name.len as usize..) };
                crash_point(Point::StageUpload);
                self.bucket.put(name, body, None).await?;
                crash_point(Point::StageUploaded);
                self.config.cache.put(name, on_disk.into());
            }
            Ok(None) => self.lose(waiting.block).await?,
            Err(error) => {
                tracing::error!(key = name.key(), %error, "a staged block cannot be read; it stays on the disk");
                self.change(|backlog| backlog.set_aside(waiting, error.kind() != io::ErrorKind::TimedOut));
                return Ok(());
            }
        }
        self.discard(waiting).await;
        Ok(())
    }

    /// Counts a block as lost, unless the store has it: the mount before this one may have ended after its upload.
    async fn lose(&self, block: Staged) -> Result<(), ObjectError> {
        match self.bucket.size(block.name).await {
            Ok(_) => Ok(()),
            Err(BlockError::Store(error)) => Err(error),
            Err(BlockError::Flawed(..)) => {
                tracing::error!(
                    ino = block.ino,
                    key = block.name.key(),
                    "a staged block is damaged or gone: this part of the file is lost"
                );
                metrics::failed(metrics::LOSSES);
                self.loss_queue.push(block.ino, LossCause::Stage);
                self.change(|backlog| backlog.lose(block));
                Ok(())
            }
        }
    }

    /// Only a disk that has lost nothing yet gets further attempts. Each fsync waits for them.
    async fn read_patiently(&self, waiting: Waiting) -> io::Result<Option<(Bytes, Bytes)>> {
        for _ in 1..READS_MAX {
            let read = self.read(waiting).await;
            if read.is_ok() || self.backlog.lock().has_lost(None) {
                return read;
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.read(waiting).await
    }

    /// An object as the disk has it, and decrypted. None: it is damaged or gone.
    async fn read(&self, Waiting { block, disk, .. }: Waiting) -> io::Result<Option<(Bytes, Bytes)>> {
        let health = &self.disks[disk].read_health;
        if health.hangs() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let (path, cipher) = (self.disks[disk].path(block), self.config.cipher.clone());
        let both = move |bytes: Bytes| (bytes.clone(), cipher::for_disk(&cipher, block.name, bytes.into()).bytes);
        let (operation, waiter) = health.begin();
        let read = task::spawn_blocking(move || {
            let _operation = operation;
            directory::read(&path?, block.name).map(|found| found.map(both))
        });
        timeout(PATIENCE, read).await.inspect_err(|_| waiter.give_up())??
    }

    /// Removes the file of a block. On a disk that hangs, that goes on in the background.
    async fn discard(&self, Waiting { block, disk, .. }: Waiting) {
        let disk = &self.disks[disk];
        let path = disk.path(block);
        let removals = disk.removals.clone();
        let (operation, waiter) = disk.health.begin();
        let removal = task::spawn(async move {
            let _operation = operation;
            let _place = removals.acquire().await;
            // A file that stays is uploaded once more by a later mount.
            let _ = aside(move || std::fs::remove_file(path?)).await;
        });
        if !disk.health.hangs() && timeout(LATE, removal).await.is_err() {
            waiter.give_up();
        }
    }

    /// A block that waits here, with its checksums. None: ask the store.
    pub async fn get(&self, name: BlockName) -> Option<Bytes> {
        let waiting = self.backlog.lock().find(name)?;
        self.read(waiting).await.ok().flatten().map(|(_, plain)| plain)
    }

    /// Nobody needs this block any more. An upload that has begun ends first, so that the object can be deleted.
    pub async fn cancel(&self, name: BlockName) {
        if self.is_empty() {
            return;
        }
        match self.change(|backlog| backlog.cancel(name)) {
            Some(waiting) => self.discard(waiting).await,
            None => {
                let uploaded = self.until(|backlog| backlog.find(name).is_none().then_some(()));
                self.stopped.run_until_cancelled(uploaded).await;
            }
        }
    }
}

fn since_1970(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}
