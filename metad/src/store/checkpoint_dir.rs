//! The checkpoints of a node, and how the next one is made.
//!
//! A checkpoint is merged from the one before and the journals of all drains since. So the image is not read, draining
//! goes on, and no fault of sled (an alpha) gets into the checkpoint. Only if a part of that chain is missing or
//! damaged is the checkpoint copied from the image.
//!
//! ```text
//!   <index>.ckpt         checkpoint.rs; verified before it got its name; the newest two at most are kept
//!   <from>-<to>.redo     journal_chain.rs: drained generations, kept until a checkpoint contains them
//!   *.part               being written or received
//!   *.damaged            set aside
//! ```

use super::checkpoint::{self, Head, Pair, Reader};
use super::image_dir::{io_error, remove_if_there};
use super::journal::{Span, sync_dir};
use super::journal_chain::{Chain, Kept};
use super::merge::{Merge, Source};
use super::run::Format;
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_rules::store::{KvRead, StoreError};
use std::fs::{self, File};
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Checkpoints that are kept. The older one is needed if the newest turns out to be damaged; the log is kept for it.
const KEPT: usize = 2;
/// Limits the writing of a checkpoint, because the log shares the disk.
const WRITE_BYTES_A_SECOND: u64 = 64 << 20;

/// A checkpoint on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    pub index: u64,
    pub bytes: u64,
    pub path: PathBuf,
}

pub struct CheckpointDir {
    dir: PathBuf,
    /// Bytes so far of the checkpoint that is being made. 0: none is.
    pub written: AtomicU64,
    /// A follower needs a newer checkpoint than there is.
    pub is_wanted: AtomicBool,
}

impl CheckpointDir {
    /// Opens the directory and removes what an earlier run left unfinished.
    ///
    /// # Errors
    /// The directory cannot be read or written.
    pub fn open(dir: &Path) -> Result<CheckpointDir, StoreError> {
        let this = CheckpointDir { dir: dir.to_path_buf(), written: 0.into(), is_wanted: false.into() };
        for path in this.files()? {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if name.ends_with(".part") && !name.starts_with("receive-") {
                remove_if_there(&path)?;
            }
        }
        Ok(this)
    }

    pub fn path(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn path_of(&self, index: u64) -> PathBuf {
        self.dir.join(format!("{index:020}.ckpt"))
    }

    fn files(&self) -> Result<Vec<PathBuf>, StoreError> {
        let entries = fs::read_dir(&self.dir).map_err(|e| io_error("list", &self.dir, e))?;
        entries.map(|entry| entry.map(|e| e.path()).map_err(|e| io_error("list", &self.dir, e))).collect()
    }

    /// All checkpoints, oldest first.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn stored(&self) -> Result<Vec<Stored>, StoreError> {
        let mut found = Vec::new();
        for path in self.files()? {
            let name = path.file_name().and_then(|name| name.to_str());
            let Some(index) = name.and_then(|name| name.strip_suffix(".ckpt")?.parse().ok()) else { continue };
            found.extend(length_of(&path)?.map(|bytes| Stored { index, bytes, path }));
        }
        found.sort_by_key(|stored| stored.index);
        Ok(found)
    }

    /// Renames a damaged checkpoint, so that nobody uses it.
    ///
    /// # Errors
    /// The disk failed.
    pub(crate) fn set_aside(&self, stored: &Stored, why: &io::Error) -> Result<(), StoreError> {
        let aside = stored.path.with_extension("damaged");
        tracing::error!(%why, moved_to = %aside.display(), "a checkpoint is damaged: it is set aside");
        fs::rename(&stored.path, &aside).and_then(|()| sync_dir(&self.dir)).map_err(|e| io_error("move", &aside, e))
    }

    fn journals(&self) -> Result<Vec<Kept>, StoreError> {
        let mut found = Vec::new();
        for path in self.files()? {
            let Some(span) = span_of(&path) else { continue };
            found.extend(length_of(&path)?.map(|bytes| Kept { span, bytes, path }));
        }
        Ok(found)
    }

    /// The journals from one log index to another, as far as none is missing.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn chain(&self, from: u64, to: u64) -> Result<Chain, StoreError> {
        Ok(Chain::between(self.journals()?, from, to))
    }

    /// Removes the journals beyond the image. They belong to a lost image, and their drains will be done again.
    ///
    /// # Errors
    /// The disk failed.
    pub(crate) fn remove_journals_after(&self, image_index: u64) -> Result<(), StoreError> {
        self.journals()?
            .iter()
            .filter(|kept| kept.span.to_index > image_index)
            .try_for_each(|kept| remove_if_there(&kept.path))
    }

    /// Makes the checkpoint of `head` from the last one and the journals since. False if a journal is missing or
    /// something is damaged.
    ///
    /// # Errors
    /// The disk failed.
    pub(crate) fn merge(&self, head: &Head, format: Format) -> Result<bool, StoreError> {
        let base = self.stored()?.pop();
        if base.as_ref().is_some_and(|stored| stored.index >= head.index) {
            return Ok(true);
        }
        let base_index = base.as_ref().map_or(0, |stored| stored.index);
        if base_index == head.index {
            // Both are 0. Nobody can tell whether the first log entry is in the image already.
            return Ok(false);
        }
        let chain = self.chain(base_index, head.index)?;
        if chain.end != head.index {
            return Ok(false);
        }
        match merged(base.as_ref(), &chain).and_then(|pairs| self.write(head, format, pairs)) {
            Ok(()) => Ok(true),
            Err(error) => self.give_up_base(base, error).map(|()| false),
        }
    }

    /// Handles a failed merge. A damaged checkpoint is set aside. Any other failure is the disk's.
    fn give_up_base(&self, base: Option<Stored>, error: io::Error) -> Result<(), StoreError> {
        if error.kind() != io::ErrorKind::InvalidData {
            return Err(io_error("write a checkpoint in", &self.dir, error));
        }
        tracing::warn!(%error, "the last checkpoint or a later journal cannot be read: copies the image instead");
        match base {
            Some(base) => match File::open(&base.path).and_then(|file| checkpoint::verify(&file)) {
                Ok(_) => Ok(()),
                Err(why) => self.set_aside(&base, &why),
            },
            None => Ok(()),
        }
    }

    /// Makes the checkpoint of `head` by copying the state.
    ///
    /// # Errors
    /// The disk failed, or the state cannot be read.
    pub fn copy(&self, head: &Head, view: &dyn KvRead) -> Result<(), StoreError> {
        let format = Format::of(view)?;
        // A scan pushes pairs and a checkpoint pulls them, so a short queue connects the two.
        let (send, receive) = std::sync::mpsc::sync_channel::<io::Result<Pair>>(256);
        std::thread::scope(|scope| {
            let writer = scope.spawn(move || self.write(head, format, receive.into_iter()));
            let scanned = view.scan(&[], &holdfast_rules::store::keys::STATE_END, &mut |key, value| {
                let pair = (bytes::Bytes::copy_from_slice(key), bytes::Bytes::copy_from_slice(value));
                if send.send(Ok(pair)).is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            if scanned.is_err() {
                // The writer must not take the end of the queue for the end of the state. It may have stopped already.
                drop(send.send(Err(io::Error::other("the state cannot be read"))));
            }
            drop(send);
            let written = writer.join().unwrap_or_else(|_| Err(io::Error::other("the writer panicked")));
            scanned?;
            written.map_err(|e| io_error("write a checkpoint in", &self.dir, e))
        })
    }

    /// Writes a checkpoint, verifies it from the disk, and only then gives it its name.
    fn write(&self, head: &Head, format: Format, pairs: impl Iterator<Item = io::Result<Pair>>) -> io::Result<()> {
        let part = self.dir.join(format!("{:020}.part", head.index));
        let written = self.write_part(&part, head, format, pairs);
        self.written.store(0, Ordering::Relaxed);
        if written.is_err() {
            // The file may have filled the disk. If it cannot be removed now, the next start does it.
            drop(fs::remove_file(&part));
        }
        written
    }

    fn write_part(
        &self,
        part: &Path,
        head: &Head,
        format: Format,
        pairs: impl Iterator<Item = io::Result<Pair>>,
    ) -> io::Result<()> {
        let started = Instant::now();
        let pace = |bytes: u64| {
            self.written.store(bytes, Ordering::Relaxed);
            let due = Duration::from_secs_f64(bytes as f64 / WRITE_BYTES_A_SECOND as f64);
            std::thread::sleep(due.saturating_sub(started.elapsed()));
        };
        checkpoint::write(part, head, format, pairs, pace)?;
        let found = checkpoint::verify(&File::open(part)?).map_err(io::Error::other)?;
        if found != *head {
            return Err(io::Error::other("the checkpoint that was written is another one"));
        }
        crash_point(Point::CheckpointVerified);
        self.adopt(part, head.index)
    }

    /// Makes a whole, verified and synced file the checkpoint of `index`.
    ///
    /// # Errors
    /// The disk failed.
    pub(crate) fn adopt(&self, part: &Path, index: u64) -> io::Result<()> {
        fs::rename(part, self.path_of(index))?;
        crash_point(Point::CheckpointNamed);
        sync_dir(&self.dir)?;
        crash_point(Point::CheckpointAdopted);
        Ok(())
    }

    /// Removes all but the newest two checkpoints, and the journals that the newest one contains.
    ///
    /// # Errors
    /// The disk failed.
    pub fn retire(&self) -> Result<(), StoreError> {
        let stored = self.stored()?;
        let Some(newest) = stored.last() else { return Ok(()) };
        for old in &stored[..stored.len().saturating_sub(KEPT)] {
            remove_if_there(&old.path)?;
            crash_point(Point::CheckpointRemoved);
        }
        for path in self.files()? {
            if span_of(&path).is_some_and(|span| span.to_index <= newest.index) {
                remove_if_there(&path)?;
            }
        }
        crash_point(Point::CheckpointRetired);
        Ok(())
    }

    /// Removes the older checkpoint if the log no longer reaches back to it. Its journals are gone too.
    ///
    /// # Errors
    /// The disk failed.
    pub(crate) fn retire_before(&self, purged_index: u64) -> Result<(), StoreError> {
        let stored = self.stored()?;
        stored
            .iter()
            .rev()
            .skip(1)
            .filter(|old| old.index < purged_index)
            .try_for_each(|old| remove_if_there(&old.path))
    }
}

fn span_of(path: &Path) -> Option<Span> {
    Span::of_file_name(path.file_name()?.to_str()?)
}

/// The state at the end of a chain that begins at `base`, or at the empty state.
///
/// # Errors
/// `InvalidData`: a journal or the checkpoint's head is damaged.
pub(crate) fn merged(base: Option<&Stored>, chain: &Chain) -> io::Result<Merge<'static>> {
    let mut sources: Vec<Source<'static>> = Vec::new();
    if let Some(base) = base {
        let mut reader = Reader::open(&File::open(&base.path)?)?;
        let next = move || reader.next_pair().map(|pair| pair.map(|(key, value)| (key, Some(value)))).transpose();
        sources.push(Box::new(std::iter::from_fn(next)));
    }
    sources.extend(chain.sources()?);
    Merge::new(sources)
}

/// None: another thread has just removed the file.
fn length_of(path: &Path) -> Result<Option<u64>, StoreError> {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(|found| Some(found.len())).map_err(|e| io_error("look at", path, e)),
    }
}
