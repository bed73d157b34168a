//! Makes checkpoints of a DurableStore, and loads its state from them.

use super::DurableStore;
use crate::store::checkpoint::{self, Head, Reader};
use crate::store::checkpoint_dir::{self, CheckpointDir, Stored};
use crate::store::image_dir::io_error;
use crate::store::journal_chain::Chain;
use crate::store::run::Format;
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_rules::store::{KvRead, StoreError};
use std::fs::File;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

/// Interval between two progress messages of a long load.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

impl DurableStore {
    pub fn checkpoints(&self) -> &CheckpointDir {
        &self.shared.checkpoints
    }

    /// Makes a checkpoint of everything that was committed before the call, and returns its log index. Commits and
    /// drains go on meanwhile. `head` reads the checkpoint's head from the state.
    ///
    /// # Errors
    /// The disk failed or is full. The existing checkpoints stay.
    pub fn checkpoint(&self, head: impl Fn(&dyn KvRead) -> Result<Head, StoreError>) -> Result<u64, StoreError> {
        let checkpoints = self.checkpoints();
        let _writing = self.shared.writing.lock();
        let (mut wanted, format) = self.still(0, Duration::ZERO, |view| Ok((head(view)?, Format::of(view)?)))??;
        if !checkpoints.merge(&wanted, format)? {
            wanted = self.still(0, Duration::ZERO, |view| {
                let wanted = head(view)?;
                checkpoints.copy(&wanted, view).map(|()| wanted)
            })??;
        }
        checkpoints.retire()?;
        Ok(wanted.index)
    }

    /// The newest checkpoint, and the journals that lead from there towards the image.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn chain(&self) -> Result<(Option<Stored>, Chain), StoreError> {
        let newest = self.checkpoints().stored()?.pop();
        let chain = self.checkpoints().chain(newest.as_ref().map_or(0, |newest| newest.index), u64::MAX)?;
        Ok((newest, chain))
    }

    /// Makes one journal of several. Only for a state whose format is compressed. False: one of them is damaged.
    ///
    /// # Errors
    /// The disk failed or is full. The existing journals stay.
    pub(crate) fn join_journals(&self) -> Result<bool, StoreError> {
        let (_writing, dir) = (self.shared.writing.lock(), self.checkpoints().path());
        match self.chain()?.1.join_smallest(dir) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(false),
            Err(error) => Err(io_error("join journals in", dir, error)),
        }
    }

    /// Replaces a state that is too old, because its image or the log after it was lost, by the newest whole
    /// checkpoint. If that is older than log index `needed`, its journals are added. False if they do not reach so far.
    ///
    /// # Errors
    /// The disk failed.
    pub(crate) fn recover(&self, needed: u64) -> Result<bool, StoreError> {
        let checkpoints = self.checkpoints();
        for stored in checkpoints.stored()?.into_iter().rev() {
            if stored.index <= self.image_index() && self.image_index() >= needed {
                break;
            }
            let chain = checkpoints.chain(stored.index, u64::MAX)?.until(needed);
            if chain.end < needed {
                break;
            }
            match File::open(&stored.path).and_then(|file| checkpoint::verify(&file).map(|_| file)) {
                Ok(file) if chain.journals.is_empty() => self.load(&file)?,
                Ok(_) => self.load_chain(&stored, &chain)?,
                Err(why) if why.kind() == io::ErrorKind::InvalidData => checkpoints.set_aside(&stored, &why)?,
                Err(why) => return Err(io_error("read", &stored.path, why)),
            }
        }
        let is_recovered = self.image_index() >= needed;
        if is_recovered {
            checkpoints.remove_journals_after(self.image_index())?;
        }
        Ok(is_recovered)
    }

    /// Leaves the state as it is if a journal is damaged.
    fn load_chain(&self, base: &Stored, chain: &Chain) -> Result<(), StoreError> {
        let (index, journals) = (chain.end, chain.journals.len());
        tracing::info!(index, journals, "loads the state from a checkpoint and its journals");
        match checkpoint_dir::merged(Some(base), chain) {
            Ok(mut pairs) => {
                self.shared.poisoning(self.shared.replace(&mut *self.shared.take_gate()?, index, &mut pairs))?
            }
            Err(why) if why.kind() == io::ErrorKind::InvalidData => tracing::error!(%why, "a journal is damaged"),
            Err(why) => return Err(io_error("read the journals after", &base.path, why)),
        }
        Ok(())
    }

    /// Replaces the state by a received checkpoint, which was verified and synced.
    ///
    /// # Errors
    /// The disk failed; the store is poisoned.
    pub fn install(&self, part: &Path, index: u64) -> Result<(), StoreError> {
        let checkpoints = self.checkpoints();
        // First the file joins our checkpoints, so that `recover` can finish this after a crash.
        checkpoints.adopt(part, index).map_err(|e| io_error("take over", part, e))?;
        crash_point(Point::InstallAdopted);
        let path = checkpoints.path_of(index);
        self.load(&File::open(&path).map_err(|e| io_error("open", &path, e))?)?;
        checkpoints.retire()
    }

    /// Replaces the state by a checkpoint's, pair by pair.
    ///
    /// # Errors
    /// The file is damaged or the disk failed; the store is poisoned.
    pub fn load(&self, file: &File) -> Result<(), StoreError> {
        let result = self.load_unguarded(file);
        self.shared.poisoning(result)
    }

    fn load_unguarded(&self, file: &File) -> Result<(), StoreError> {
        let unreadable = |source| StoreError::Io { context: "read a checkpoint".into(), source };
        let mut reader = Reader::open(file).map_err(unreadable)?;
        let index = reader.head.index;
        let bytes = file.metadata().map_err(unreadable)?.len();
        tracing::info!(index, bytes, "loads the state from a checkpoint");
        let (started, mut told) = (Instant::now(), Instant::now());
        let mut pairs = std::iter::from_fn(|| {
            if told.elapsed() > PROGRESS_INTERVAL {
                told = Instant::now();
                tracing::info!(index, done = reader.bytes(), bytes, "loads the state from a checkpoint");
            }
            reader.next_pair().transpose()
        });
        let mut gate = self.shared.take_gate()?;
        self.shared.replace(&mut gate, index, &mut pairs)?;
        tracing::info!(index, bytes, seconds = started.elapsed().as_secs_f64(), "loaded the state from a checkpoint");
        Ok(())
    }
}
