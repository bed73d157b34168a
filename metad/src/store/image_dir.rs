//! The image's directory: finds the current sled directory and the drain that a crash interrupted, and sets a damaged
//! image aside.
//!
//! ```text
//!   <dir>/CURRENT        number of the current generation directory, decimal; replaced by rename
//!   <dir>/OPENING        how many starts in a row ended while opening the image or redoing its drain, decimal
//!   <dir>/SUSPECT        the image failed while in use: the next start sets it aside
//!   <dir>/<n>/sled/      the image
//!   <dir>/<n>/journal    the redo journal of an unfinished drain
//!   <dir>/scratch/       what long readers need for a while: undo.rs, scratch.rs; removed at each start
//!   <dir>.damaged-<k>    an image that was set aside
//!   <dir>/../checkpoint  checkpoints, and the journals of finished drains: checkpoint_dir.rs
//! ```

use super::freeing;
use super::journal::{self, Journal, Span, sync_dir};
use super::sled_image::SledImage;
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_rules::store::StoreError;
use holdfast_rules::store::memtable::Memtable;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Starts in a row that may end while opening the image. After that the image counts as the cause. A single one may be
/// a kill at a bad moment.
const OPENINGS_MAX: u64 = 2;
/// Pairs in one write to sled. Readers go on between two writes.
pub(crate) const BATCH_PAIRS: usize = 1024;

pub struct ImageDir {
    dir: PathBuf,
    cache_bytes: usize,
    number: u64,
    pub image: Arc<SledImage>,
}

/// A drain that a crash has interrupted. The image has any part of its changes.
pub struct Interrupted {
    pub span: Span,
    pub changes: Memtable,
}

type Opened = (ImageDir, Option<Interrupted>);

impl ImageDir {
    /// Opens the image as it is. Creates an empty one if there is none or it was damaged. The caller has to redo an
    /// interrupted drain (`drain::redo`).
    ///
    /// # Errors
    /// The directory cannot be read or written.
    pub fn open(dir: &Path, cache_bytes: usize) -> Result<Opened, StoreError> {
        let checkpoints = checkpoint_dir_of(dir);
        fs::create_dir_all(&checkpoints).map_err(|e| io_error("create", &checkpoints, e))?;
        if let Some(reason) = why_suspect(dir)? {
            set_aside(dir, &reason)?;
        }
        match Self::open_current(dir, cache_bytes) {
            Ok(Some(found)) => return Ok(found),
            Ok(None) => {}
            Err(error) if is_damage(&error) => set_aside(dir, &describe(&error))?,
            // Another process has it open, access is denied, or the disk is full. None of these is a reason to move the
            // image.
            Err(error) => return Err(error),
        }
        Ok((Self::create(dir, cache_bytes)?, None))
    }

    fn open_current(dir: &Path, cache_bytes: usize) -> Result<Option<Opened>, StoreError> {
        let Some(number) = read_number(&dir.join("CURRENT"))? else { return Ok(None) };
        let openings_count = read_number(&dir.join("OPENING"))?.unwrap_or(0) + 1;
        write_durably(dir, "OPENING", &openings_count.to_string())?;
        crash_point(Point::ImageOpening);
        let found = Self::open_numbered(dir, cache_bytes, number);
        // If the start fails with damage or never ends, the count stays.
        if found.as_ref().map_or_else(|error| !is_damage(error), |(_, interrupted)| interrupted.is_none()) {
            end_opening(dir)?;
        }
        let found = found?;
        found.0.remove_others()?;
        remove_if_there(&scratch_dir_of(dir))?;
        Ok(Some(found))
    }

    fn open_numbered(dir: &Path, cache_bytes: usize, number: u64) -> Result<Opened, StoreError> {
        let sled_dir = dir.join(number.to_string()).join("sled");
        if !sled_dir.is_dir() {
            return Err(StoreError::Damaged { what: "image", detail: format!("no {}", sled_dir.display()) });
        }
        let image = Arc::new(SledImage::open(&sled_dir, cache_bytes)?);
        let found = ImageDir { dir: dir.to_path_buf(), cache_bytes, number, image };
        let interrupted = found.interrupted()?;
        Ok((found, interrupted))
    }

    fn interrupted(&self) -> Result<Option<Interrupted>, StoreError> {
        let Some(journal) = Journal::find(&self.path())? else { return Ok(None) };
        let (index, span) = (self.image.index()?, journal.span);
        if index > span.to_index {
            return journal::remove(&self.path()).map(|()| None);
        }
        if index != span.from_index && index != span.to_index {
            let detail = format!("image at {index}, journal from {} to {}", span.from_index, span.to_index);
            return Err(StoreError::Damaged { what: "image", detail });
        }
        let mut changes = Memtable::default();
        journal.each(|(key, value)| {
            changes.put(key, value);
            Ok(())
        })?;
        Ok(Some(Interrupted { span, changes }))
    }

    /// Notes that this start has not ended in the image.
    ///
    /// # Errors
    /// The disk failed.
    pub(crate) fn end_opening(&self) -> Result<(), StoreError> {
        end_opening(&self.dir)
    }

    /// Keeps the journal of a finished drain for the next checkpoint.
    ///
    /// # Errors
    /// The disk failed.
    pub(crate) fn keep_journal(&self, span: Span) -> Result<(), StoreError> {
        journal::keep(&self.path(), &checkpoint_dir_of(&self.dir), span)
    }

    fn create(dir: &Path, cache_bytes: usize) -> Result<ImageDir, StoreError> {
        fs::create_dir_all(dir).map_err(|e| io_error("create", dir, e))?;
        let new = Self::create_numbered(dir, cache_bytes, 1)?;
        new.make_current()?;
        Ok(new)
    }

    /// Creates an empty image beside the current one. Once it is filled, `make_current` replaces the current one by it.
    ///
    /// # Errors
    /// The disk failed.
    pub(crate) fn create_next(&self) -> Result<ImageDir, StoreError> {
        Self::create_numbered(&self.dir, self.cache_bytes, self.number + 1)
    }

    fn create_numbered(dir: &Path, cache_bytes: usize, number: u64) -> Result<ImageDir, StoreError> {
        let path = dir.join(number.to_string());
        // A crash may have left this directory before it became current.
        remove_if_there(&path)?;
        let sled_dir = path.join("sled");
        fs::create_dir_all(&sled_dir).map_err(|e| io_error("create", &sled_dir, e))?;
        let image = Arc::new(SledImage::create(&sled_dir, cache_bytes)?);
        sync_dir(&path).map_err(|e| io_error("sync", &path, e))?;
        Ok(ImageDir { dir: dir.to_path_buf(), cache_bytes, number, image })
    }

    /// Makes this the image that the next start opens. All of it must be flushed.
    ///
    /// # Errors
    /// The disk failed.
    pub(crate) fn make_current(&self) -> Result<(), StoreError> {
        write_durably(&self.dir, "CURRENT", &self.number.to_string())
    }

    /// Removes all other images: earlier ones, and those that never became current.
    ///
    /// # Errors
    /// The disk failed.
    pub(crate) fn remove_others(&self) -> Result<(), StoreError> {
        let entries = fs::read_dir(&self.dir).map_err(|e| io_error("list", &self.dir, e))?;
        for entry in entries {
            let path = entry.map_err(|e| io_error("list", &self.dir, e))?.path();
            let number = path.file_name().and_then(|name| name.to_str()).and_then(|name| name.parse::<u64>().ok());
            if number.is_some_and(|number| number != self.number) {
                remove_if_there(&path)?;
            }
        }
        Ok(())
    }

    /// The directory of the journal.
    pub fn path(&self) -> PathBuf {
        self.dir.join(self.number.to_string())
    }
}

/// The directory for checkpoints of the image in `dir`.
pub(crate) fn checkpoint_dir_of(dir: &Path) -> PathBuf {
    dir.with_file_name("checkpoint")
}

/// The directory for temporary files of the image in `dir`.
pub(crate) fn scratch_dir_of(dir: &Path) -> PathBuf {
    dir.join("scratch")
}

/// Marks an image that failed in use, so that the next start sets it aside. A failure here is only logged, as the store
/// is poisoned anyway.
pub(crate) fn mark_suspect(dir: &Path, error: &StoreError) {
    if let Err(failure) = write_durably(dir, "SUSPECT", &describe(error)) {
        tracing::error!(%failure, "cannot mark the image as suspect");
    }
}

fn end_opening(dir: &Path) -> Result<(), StoreError> {
    remove_if_there(&dir.join("OPENING"))
}

fn why_suspect(dir: &Path) -> Result<Option<String>, StoreError> {
    let suspect = dir.join("SUSPECT");
    match fs::read_to_string(&suspect) {
        Ok(reason) => return Ok(Some(reason)),
        Err(e) if e.kind() == io::ErrorKind::NotFound || e.kind() == io::ErrorKind::InvalidData => {}
        Err(e) => return Err(io_error("read", &suspect, e)),
    }
    let openings_count = read_number(&dir.join("OPENING"))?.unwrap_or(0);
    let stuck = openings_count >= OPENINGS_MAX;
    Ok(stuck.then(|| format!("{openings_count} starts in a row ended while opening it")))
}

/// Renames the whole directory. The state is then rebuilt.
fn set_aside(dir: &Path, reason: &str) -> Result<(), StoreError> {
    let name = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut number = 1;
    let aside = loop {
        let aside = dir.with_file_name(format!("{name}.damaged-{number}"));
        if !aside.exists() {
            break aside;
        }
        number += 1;
    };
    let moved_to = aside.display();
    tracing::error!(reason, %moved_to, "the image is damaged: it is set aside and rebuilt from checkpoint and log");
    fs::rename(dir, &aside).map_err(|e| io_error("move aside", dir, e))?;
    crash_point(Point::ImageAside);
    match aside.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        Some(parent) => sync_dir(parent).map_err(|e| io_error("sync", parent, e)),
        None => Ok(()),
    }
}

/// Whether an error means that stored data is damaged.
pub(crate) fn is_damage(error: &StoreError) -> bool {
    use io::ErrorKind::{InvalidData, InvalidInput, NotFound, UnexpectedEof, Unsupported};
    match error {
        StoreError::Damaged { .. } => true,
        StoreError::Io { source, .. } => {
            matches!(source.kind(), InvalidData | InvalidInput | NotFound | UnexpectedEof | Unsupported)
                || source.raw_os_error() == Some(libc::EIO)
        }
        StoreError::RecordVersion { .. } | StoreError::Poisoned(_) | StoreError::Unknown(_) => false,
    }
}

fn describe(error: &StoreError) -> String {
    match error {
        StoreError::Io { context, source } => format!("{context}: {source}"),
        other => other.to_string(),
    }
}

/// Reads a file that holds one decimal number. None if there is no such file.
fn read_number(path: &Path) -> Result<Option<u64>, StoreError> {
    match fs::read(path) {
        Ok(bytes) => {
            let number = std::str::from_utf8(&bytes).ok().and_then(|text| text.trim().parse().ok());
            let damaged =
                || StoreError::Damaged { what: "image", detail: format!("{} holds no number", path.display()) };
            number.map(Some).ok_or_else(damaged)
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(io_error("read", path, e)),
    }
}

fn write_durably(dir: &Path, name: &str, text: &str) -> Result<(), StoreError> {
    let (path, unnamed) = (dir.join(name), dir.join(format!("{name}.tmp")));
    let write = || {
        fs::write(&unnamed, text)?;
        fs::File::open(&unnamed)?.sync_all()?;
        fs::rename(&unnamed, &path)?;
        sync_dir(dir)
    };
    write().map_err(|e| io_error("write", &path, e))
}

pub(super) fn remove_if_there(path: &Path) -> Result<(), StoreError> {
    freeing::remove(path).map_err(|e| io_error("remove", path, e))
}

pub(crate) fn io_error(action: &str, path: &Path, source: io::Error) -> StoreError {
    StoreError::Io { context: format!("{action} {}", path.display()), source }
}
