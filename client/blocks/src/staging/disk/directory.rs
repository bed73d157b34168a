//! StageDir: the staged blocks of one mount on one disk, as `<volume>.stage/<number>/<inode>-<block>`. The files have
//! the format of the cache (cache/disk/entry.rs).
//!
//! A mount locks its numbered directory while it lives. So a directory without a lock is that of an ended mount.

use crate::cache::disk::entry::{self, Layout};
use crate::cache::disk::space::lacking;
use crate::disk_health::DiskHealth;
use crate::keys::BlockName;
use crate::object::Body;
use bytes::Bytes;
use holdfast_proto::crash_points::{Point, crash_point};
use parking_lot::Mutex;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Semaphore;

/// A disk that has failed, or is full, is left out for so long.
const REST: Duration = Duration::from_secs(10);
/// Files that are removed at the same time.
const REMOVALS_MAX: usize = 8;
/// Extension of a file that is not synced yet. No metadata names its block.
const UNFINISHED: &str = "new";

/// A block, and the inode that it was written to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Staged {
    pub ino: u64,
    pub name: BlockName,
}

impl Staged {
    pub fn file_name(self) -> String {
        format!("{}-{}", self.ino, self.name.last_part())
    }

    pub fn parse(file_name: &str) -> Option<Staged> {
        let (ino, name) = file_name.split_once('-')?;
        let block = Staged { ino: ino.parse().ok()?, name: BlockName::of_last_part(name)? };
        (block.file_name() == file_name && Layout::of(block.name).is_some()).then_some(block)
    }
}

/// A numbered directory with its lock.
struct Locked {
    path: PathBuf,
    dir: File,
}

impl Locked {
    /// None: a living mount has it.
    fn new(path: PathBuf) -> io::Result<Option<Locked>> {
        let dir = File::open(&path)?;
        match dir.try_lock() {
            Ok(()) => Ok(Some(Locked { path, dir })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// Its blocks, oldest first. Removes unfinished files.
    fn blocks(&self) -> io::Result<Vec<Staged>> {
        let mut blocks = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if entry.path().extension().is_some_and(|extension| extension == UNFINISHED) {
                // On a read-only disk the blocks are uploaded all the same.
                let _ = fs::remove_file(entry.path());
            }
            blocks.extend(entry.file_name().to_str().and_then(Staged::parse));
        }
        blocks.sort_unstable_by_key(|block| block.name);
        if !blocks.is_empty() {
            tracing::info!(dir = %self.path.display(), blocks = blocks.len(), "uploading what another mount has staged");
        }
        Ok(blocks)
    }
}

pub struct StageDir {
    root: PathBuf,
    free_ratio: f64,
    own: OnceLock<Locked>,
    inherited: Mutex<Option<Locked>>,
    /// Of writes and removals.
    pub health: Arc<DiskHealth>,
    /// Kept apart, because a disk whose writes hang may still give back the only copy of a block.
    pub read_health: Arc<DiskHealth>,
    /// Bounds the threads that removals block on a disk that hangs.
    pub removals: Arc<Semaphore>,
}

impl StageDir {
    pub fn new(root: PathBuf, free_ratio: f64) -> StageDir {
        StageDir {
            root,
            free_ratio,
            own: OnceLock::new(),
            inherited: Mutex::default(),
            health: Arc::default(),
            read_health: Arc::default(),
            removals: Arc::new(Semaphore::new(REMOVALS_MAX)),
        }
    }

    /// The numbered directory of this mount, with the descriptor that has its lock.
    pub fn locked(&self) -> Option<(&Path, &File)> {
        self.own.get().map(|own| (&*own.path, &own.dir))
    }

    /// Goes on in a directory that an earlier process of this mount has `locked`, if it is on this disk.
    pub fn inherit(&self, locked: &mut Vec<(PathBuf, File)>) {
        let own = locked.extract_if(.., |(path, _)| path.parent() == Some(&self.root)).next();
        *self.inherited.lock() = own.map(|(path, dir)| Locked { path, dir });
    }

    pub fn rests(&self) -> bool {
        self.health.is_left_out() || self.read_health.is_left_out()
    }

    pub fn rest(&self, error: &io::Error) {
        self.health.rest(REST);
        self.warn(error);
    }

    pub fn warn(&self, error: &dyn std::fmt::Display) {
        tracing::warn!(dir = %self.root.display(), %error, "the stage cannot use this disk for a while");
    }

    fn own(&self) -> io::Result<&Locked> {
        self.own.get().ok_or_else(|| io::Error::other("its directory could not be made"))
    }

    pub fn path(&self, block: Staged) -> io::Result<PathBuf> {
        Ok(self.own()?.path.join(block.file_name()))
    }

    /// Locks the first free directory. Directories are never removed, so two mounts cannot lock the same name.
    fn claim(&self) -> io::Result<Locked> {
        if let Some(inherited) = self.inherited.lock().take() {
            return Ok(inherited);
        }
        let mut number = 0_u32;
        loop {
            let path = self.root.join(number.to_string());
            fs::create_dir_all(&self.root)?;
            DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
            if let Some(locked) = Locked::new(path)? {
                // The names of the directories must survive a power loss, like the blocks in them.
                self.root.canonicalize()?.ancestors().take(3).flat_map(File::open).for_each(|dir| drop(dir.sync_all()));
                return Ok(locked);
            }
            number += 1;
        }
    }

    /// Takes over the blocks of ended mounts. One thread at a time may call this.
    pub fn adopt(&self, mut found: impl FnMut(Staged)) -> io::Result<()> {
        if self.own.get().is_none() {
            let own = self.claim()?;
            let blocks = own.blocks()?;
            self.own.get_or_init(|| own);
            blocks.into_iter().for_each(&mut found);
        }
        for entry in fs::read_dir(&self.root)? {
            let Some(ended) = Locked::new(entry?.path())?.filter(|ended| ended.path.is_dir()) else { continue };
            for block in ended.blocks()? {
                fs::rename(ended.path.join(block.file_name()), self.path(block)?)?;
                found(block);
            }
        }
        Ok(())
    }

    /// Returns when the block and its name are synced.
    pub fn write(&self, block: Staged, body: &Body) -> io::Result<()> {
        let (own, path) = (self.own()?, self.path(block)?);
        let layout = Layout::of(block.name).ok_or(ErrorKind::InvalidInput)?;
        if lacking(&own.path, self.free_ratio)? > 0 {
            return Err(ErrorKind::StorageFull.into());
        }
        let unfinished = path.with_extension(UNFINISHED);
        let written = File::create(&unfinished).and_then(|file| {
            entry::write_whole(&file, layout, body, true)?;
            crash_point(Point::StageWritten);
            file.sync_data()?;
            fs::rename(&unfinished, &path)?;
            crash_point(Point::StageNamed);
            own.dir.sync_all()
        });
        written.inspect_err(|_| drop(fs::remove_file(&unfinished)))?;
        Ok(())
    }
}

/// None: the file is damaged or gone.
pub fn read(path: &Path, name: BlockName) -> io::Result<Option<Bytes>> {
    match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        file => entry::read_whole(&file?, Layout::of(name).ok_or(ErrorKind::InvalidInput)?),
    }
}
