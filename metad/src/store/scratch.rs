//! The file in which a check or a dump keeps what does not fit its memory. It has no name, so it is gone when they end,
//! in whatever way. It is made when the first block comes.

use super::freeing;
use super::run::{WRITE_BACK_BYTES, write_back};
use super::undo::interrupted;
use holdfast_daemon::files::block_file;
use holdfast_rules::apply::invariants::sorter::Scratch;
use holdfast_rules::store::StoreError;
use std::cell::{Cell, OnceCell};
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

/// Several files may be made at the same moment.
static FILES_COUNT: AtomicU64 = AtomicU64::new(0);

pub struct ScratchFile<'a> {
    dir: PathBuf,
    run_bytes: usize,
    /// Asked before each write. The log must not run into a full disk.
    has_room: &'a dyn Fn() -> bool,
    file: OnceCell<File>,
    written_back: Cell<u64>,
}

impl<'a> ScratchFile<'a> {
    pub fn new(dir: PathBuf, run_bytes: usize, has_room: &'a dyn Fn() -> bool) -> ScratchFile<'a> {
        ScratchFile { dir, run_bytes, has_room, file: OnceCell::new(), written_back: Cell::new(0) }
    }

    fn file(&self) -> io::Result<&File> {
        if let Some(file) = self.file.get() {
            return Ok(file);
        }
        fs::create_dir_all(&self.dir)?;
        let path = self.dir.join(format!("file-{}", FILES_COUNT.fetch_add(1, Ordering::Relaxed)));
        let file = File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
        fs::remove_file(path)?;
        Ok(self.file.get_or_init(|| file))
    }

    fn append(&self, block: &[u8]) -> io::Result<u64> {
        if !(self.has_room)() {
            return Err(io::Error::other("the disk is low on space; free some, and try again"));
        }
        let file = self.file()?;
        let place = block_file::append(file, block)?;
        if place >= self.written_back.get() + WRITE_BACK_BYTES {
            write_back(file, self.written_back.replace(place), place)?;
        }
        Ok(place)
    }

    fn failed(&self, error: &io::Error) -> StoreError {
        interrupted(format!("a temporary file in {}: {error}", self.dir.display()))
    }
}

impl Drop for ScratchFile<'_> {
    fn drop(&mut self) {
        self.file.take().into_iter().for_each(freeing::free);
    }
}

impl Scratch for ScratchFile<'_> {
    fn run_bytes(&self) -> usize {
        self.run_bytes
    }

    fn put(&self, block: &[u8]) -> Result<u64, StoreError> {
        self.append(block).map_err(|error| self.failed(&error))
    }

    fn get(&self, place: u64) -> Result<Vec<u8>, StoreError> {
        self.file().and_then(|file| block_file::read(file, place)).map_err(|error| self.failed(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;

    #[test]
    fn blocks_come_back_leave_no_file_and_never_fill_the_disk() {
        let dir = tempfile::tempdir().expect("temp dir");
        let is_roomy = Cell::new(true);
        let has_room = || is_roomy.get();
        let scratch = ScratchFile::new(dir.path().to_owned(), 0, &has_room);
        let blocks = [vec![1; 40_000], vec![], b"three".to_vec()];
        let places = blocks.each_ref().map(|block| scratch.put(block).expect("keeps"));
        assert_eq!(places.map(|place| scratch.get(place).expect("reads")), blocks);
        assert_eq!(fs::read_dir(dir.path()).expect("lists").count(), 0);
        let file = scratch.file().expect("is open");
        file.write_all_at(b"xe", file.metadata().expect("has a length").len() - 8).expect("damages");
        assert!(scratch.get(places[2]).is_err());
        is_roomy.set(false);
        assert!(scratch.put(b"more").is_err());
    }
}
