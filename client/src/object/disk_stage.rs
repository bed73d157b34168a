//! DiskStage: with `--stage-size`, new blocks wait on a local disk for their upload, and metadata names them meanwhile.
//! docs/internals/data-path.md#the-stage-on-disk says why.
//!
//! Invariants:
//! - A block is synced here before metadata names it, and stays until the store has it or nobody needs it.
//! - After a crash only uploads are left to do. Objects never change, so these uploads overwrite nobody's data.

mod backlog;
mod tray;

use super::cipher::{self, Cipher};
use super::disk_cache::DiskCache;
use super::keys::BlockName;
use super::{Body, ObjectError, ObjectStore, aside, cut};
use crate::metrics;
use async_trait::async_trait;
use backlog::{Backlog, Waiting};
use bytes::Bytes;
use holdfast_proto::crash_points::{Point, crash_point};
use parking_lot::Mutex;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fmt, io};
use tokio::sync::{Notify, oneshot};
pub use tray::Staged;
use tray::Tray;

/// A disk that needs longer for one block is left out for a while.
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
    store: Arc<dyn ObjectStore>,
    trays: Vec<Tray>,
    backlog: Mutex<Backlog>,
    changed: Notify,
}

impl fmt::Debug for DiskStage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskStage").field("store", &self.store).finish_non_exhaustive()
    }
}

impl DiskStage {
    /// Takes over the blocks of ended mounts, and uploads until the runtime ends.
    pub async fn start(store: Arc<dyn ObjectStore>, config: StageConfig) -> Arc<DiskStage> {
        let trays = config.dirs.iter().map(|dir| Tray::new(dir.clone(), config.free_ratio)).collect();
        let stage = Arc::new(DiskStage { config, store, trays, backlog: Mutex::default(), changed: Notify::new() });
        for _ in 0..stage.config.uploads_max {
            tokio::spawn(stage.clone().upload_for_ever());
        }
        let looks = (0..stage.trays.len()).map(|tray| {
            let (looked, has_looked) = oneshot::channel();
            tokio::spawn(stage.clone().adopt_for_ever(tray, looked));
            has_looked
        });
        // A disk that hangs must not keep the volume from being mounted.
        let _ = tokio::time::timeout(PATIENCE, futures::future::join_all(looks)).await;
        stage
    }

    pub fn takes_blocks(&self) -> bool {
        self.config.bytes_max > 0
    }

    /// The volume's directory on each disk.
    pub fn dirs(&self) -> &[PathBuf] {
        &self.config.dirs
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

    /// Makes a block durable on a disk. False: no disk has taken it, so upload it.
    pub async fn take(self: &Arc<Self>, block: Staged, body: Body) -> bool {
        let first = block.name.slice_id as usize + block.name.index as usize;
        let mut trays = (0..self.trays.len()).map(|step| (first + step) % self.trays.len());
        let Some(tray) = trays.find(|tray| !self.trays[*tray].rests()) else { return false };
        if !self.backlog.lock().reserve(block.name, self.config.bytes_max) {
            return false;
        }
        let this = self.clone();
        // A write that ends too late is uploaded a second time, with the same bytes.
        let write = aside(move || {
            let written = this.trays[tray].write(block, &cipher::for_disk(&this.config.cipher, block.name, body));
            this.change(|backlog| {
                backlog.release(block.name);
                written.map(|()| backlog.push(Waiting { block, tray, written: since_1970(SystemTime::now()) }))
            })
        });
        let error = match tokio::time::timeout(PATIENCE, write).await {
            Ok(Ok(Ok(()))) => return true,
            Ok(Ok(Err(error))) => error,
            Ok(Err(_)) | Err(_) => io::ErrorKind::TimedOut.into(),
        };
        self.trays[tray].rest(&error);
        false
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
        let outcome = |backlog: &mut Backlog| match backlog.is_done(through) {
            true if backlog.has_lost(ino) => Some(Err("a staged block was damaged on the disk")),
            true => Some(Ok(())),
            false => (backlog.failures != failures).then_some(Err("staged blocks cannot be uploaded")),
        };
        self.until(outcome).await.map_err(|why| ObjectError::Unavailable(format!("{why}: see the log of the mount")))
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
        metrics::staged(backlog.size_on_disk());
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

    async fn adopt_for_ever(self: Arc<Self>, tray: usize, looked: oneshot::Sender<()>) {
        let mut looked = Some(looked);
        loop {
            let this = self.clone();
            let adopt = move || this.trays[tray].adopt(|block| this.adopted(block, tray));
            if let Ok(Err(error)) = aside(adopt).await {
                self.trays[tray].rest(&error);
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

    fn adopted(&self, block: Staged, tray: usize) {
        let modified = self.trays[tray].path(block).and_then(|path| path.metadata()?.modified());
        let written = since_1970(modified.unwrap_or_else(|_| SystemTime::now()));
        self.change(|backlog| backlog.push(Waiting { block, tray, written }));
    }

    async fn upload_for_ever(self: Arc<Self>) {
        loop {
            let waiting = self.until(Backlog::begin_next).await;
            let name = waiting.block.name;
            while let Err(error) = self.upload(waiting).await {
                tracing::error!(key = name.key(), %error, "a staged block is not uploaded yet; it stays on the disk");
                self.change(|backlog| backlog.failures += 1);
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
                self.store.put_body(&name.key(), body).await?;
                crash_point(Point::StageUploaded);
                self.config.cache.put(name, on_disk.into());
            }
            Ok(None) => self.lose(waiting.block).await?,
            Err(error) => {
                tracing::error!(key = name.key(), %error, "a staged block cannot be read; it stays on the disk");
                self.change(|backlog| backlog.set_aside(waiting));
                return Ok(());
            }
        }
        self.discard(waiting).await;
        Ok(())
    }

    /// Counts a block as lost, unless the store has it: the mount before this one may have ended after its upload.
    async fn lose(&self, block: Staged) -> Result<(), ObjectError> {
        match self.store.head(&block.name.key()).await {
            Err(ObjectError::NotFound(key)) => {
                tracing::error!(
                    ino = block.ino,
                    key,
                    "a staged block is damaged or gone: this part of the file is lost"
                );
                metrics::failed(metrics::LOSSES);
                self.change(|backlog| backlog.lose(block));
                Ok(())
            }
            found => found.map(drop),
        }
    }

    /// Only a disk that has lost nothing yet gets further attempts. Each fsync waits for them.
    async fn read_patiently(&self, waiting: Waiting) -> Result<Option<(Bytes, Bytes)>, ObjectError> {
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
    async fn read(&self, Waiting { block, tray, .. }: Waiting) -> Result<Option<(Bytes, Bytes)>, ObjectError> {
        let (path, cipher) = (self.trays[tray].path(block), self.config.cipher.clone());
        let both = move |bytes: Bytes| (bytes.clone(), cipher::for_disk(&cipher, block.name, bytes.into()).bytes);
        let read = aside(move || tray::read(&path?, block.name).map(|found| found.map(both))).await?;
        read.map_err(|error| ObjectError::Unavailable(format!("the disk of the stage fails: {error}")))
    }

    async fn discard(&self, Waiting { block, tray, .. }: Waiting) {
        let path = self.trays[tray].path(block);
        // A file that stays is uploaded once more by a later mount.
        let _ = aside(move || std::fs::remove_file(path?)).await;
    }

    /// None: ask the store.
    async fn staged(&self, key: &str) -> Option<Bytes> {
        let waiting = self.backlog.lock().find(BlockName::parse(key)?)?;
        self.read(waiting).await.ok().flatten().map(|(_, plain)| plain)
    }

    /// Nobody needs this block any more. An upload that has begun ends first, so that the object can be deleted.
    async fn cancel(&self, key: &str) {
        let Some(name) = BlockName::parse(key).filter(|_| !self.is_empty()) else { return };
        match self.change(|backlog| backlog.cancel(name)) {
            Some(waiting) => self.discard(waiting).await,
            None => self.until(|backlog| backlog.find(name).is_none().then_some(())).await,
        }
    }
}

fn since_1970(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

#[async_trait]
impl ObjectStore for DiskStage {
    async fn put_body(&self, key: &str, body: Body) -> Result<(), ObjectError> {
        self.store.put_body(key, body).await
    }

    async fn get(&self, key: &str) -> Result<Bytes, ObjectError> {
        match self.staged(key).await {
            Some(bytes) => Ok(bytes),
            None => self.store.get(key).await,
        }
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        match self.staged(key).await {
            // A copy, or a cached part would keep the memory of the whole block.
            Some(bytes) => Ok(Bytes::copy_from_slice(&cut(&bytes, range.start as usize..range.end as usize))),
            None => self.store.get_range(key, range).await,
        }
    }

    async fn head(&self, key: &str) -> Result<u64, ObjectError> {
        self.store.head(key).await
    }

    async fn delete(&self, key: &str) -> Result<(), ObjectError> {
        self.cancel(key).await;
        self.store.delete(key).await
    }

    async fn delete_all(&self, keys: &[String]) -> Result<(), ObjectError> {
        futures::future::join_all(keys.iter().map(|key| self.cancel(key))).await;
        self.store.delete_all(keys).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, ObjectError> {
        self.store.list(prefix).await
    }

    fn lists_patiently(&self) -> bool {
        self.store.lists_patiently()
    }

    fn is_uploading(&self) -> bool {
        self.store.is_uploading()
    }

    fn warnings(&self) -> Vec<String> {
        self.store.warnings()
    }
}
