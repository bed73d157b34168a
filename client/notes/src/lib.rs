//! Notes: what the next process of a mount must know, in memory that outlives this one. Each layer notes its part
//! before it acts. A note costs no system call. docs/internals/hand-over.md explains who notes what.

mod found;
pub mod kinds;
mod log;
mod memory;
pub mod request;

pub use found::Found;
pub use log::{Edit, Flaw, Key, Note};
pub use memory::VERSION;

use memory::{Memory, PARCEL_AT};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// A parcel is written in pieces of this size.
const PIECE_BYTES: usize = 1 << 20;

/// The notes of one mount. Clones are the same notes. The default notes nothing: only a mount has a next process.
#[derive(Clone, Debug, Default)]
pub struct Notes(Option<Arc<Shared>>);

#[derive(Debug)]
struct Shared {
    file: File,
    memory: Mutex<Memory>,
    /// What earlier processes have noted about requests that have not come again yet.
    inherited: Mutex<HashMap<u64, Found>>,
}

impl Notes {
    /// # Errors
    /// The kernel gives no such memory.
    pub fn create() -> io::Result<Notes> {
        Notes::open(memory::new_file()?).map_err(io::Error::other)
    }

    /// The notes of another process. Change nothing until that process has ended.
    ///
    /// # Errors
    /// The file is something else, or of another version.
    pub fn open(file: File) -> Result<Notes, Flaw> {
        let memory = Mutex::new(Memory::map(&file)?);
        Ok(Notes(Some(Arc::new(Shared { file, memory, inherited: Mutex::default() }))))
    }

    /// For the keeper.
    pub fn file(&self) -> Option<&File> {
        self.0.as_ref().map(|shared| &shared.file)
    }

    pub fn are_on(&self) -> bool {
        self.0.is_some()
    }

    /// `change` must take no lock.
    pub fn edit(&self, change: impl FnOnce(&mut Edit)) {
        let Some(shared) = &self.0 else { return };
        let mut memory = shared.memory.lock();
        memory.edit.0.clear();
        change(&mut memory.edit);
        memory.append(&shared.file);
    }

    pub fn put<T: Note>(&self, key: Key, note: &T) {
        self.edit(|edit| edit.put(key, note));
    }

    pub fn remove<T: Note>(&self, key: Key) {
        self.edit(|edit| edit.remove::<T>(key));
    }

    /// All notes but those of the parcel.
    ///
    /// # Errors
    /// They are damaged.
    pub fn read(&self) -> Result<Found, Flaw> {
        let Some(shared) = &self.0 else { return Ok(Found::default()) };
        let _no_edits = shared.memory.lock();
        Found::parse(&memory::read_log(&shared.file)?)
    }

    /// Leaves a parcel for the next process. Nothing else may run in this one until `take_parcel_away`.
    ///
    /// # Errors
    /// There is no memory for it.
    pub fn leave_parcel(&self, fill: impl FnOnce(&mut Parcel<'_>)) -> io::Result<()> {
        let file = self.file().ok_or(io::ErrorKind::Unsupported)?;
        let mut parcel = Parcel { file, edit: Edit::default(), written: Ok(0) };
        fill(&mut parcel);
        parcel.write();
        self.put(kinds::ONLY, &kinds::Parcel { len: parcel.written? });
        Ok(())
    }

    /// None: the last process has left no parcel. It has died.
    ///
    /// # Errors
    /// The parcel is damaged.
    pub fn read_parcel(&self, found: &Found) -> Result<Option<Found>, Flaw> {
        let (Some(file), Some(kinds::Parcel { len })) = (self.file(), found.get(kinds::ONLY)) else { return Ok(None) };
        Found::parse(&memory::read(file, PARCEL_AT, len)?).map(Some)
    }

    /// Call it before anything happens to the data that the parcel has.
    pub fn take_parcel_away(&self) {
        self.remove::<kinds::Parcel>(kinds::ONLY);
        // If this fails, the memory stays in use.
        let _ = self.file().map(|file| file.set_len(PARCEL_AT));
    }
}

/// What a process has only in its own memory, on its way to the next one.
#[derive(Debug)]
pub struct Parcel<'a> {
    file: &'a File,
    edit: Edit,
    /// Bytes so far.
    written: io::Result<u64>,
}

impl Parcel<'_> {
    pub fn put<T: Note>(&mut self, key: Key, note: &T) {
        self.edit.put(key, note);
        if self.edit.0.len() >= PIECE_BYTES {
            self.write();
        }
    }

    fn write(&mut self) {
        if let Ok(len) = self.written {
            self.written =
                self.file.write_all_at(&self.edit.0, PARCEL_AT + len).map(|()| len + self.edit.0.len() as u64);
        }
        self.edit.0.clear();
    }
}

#[cfg(test)]
#[path = "notes_test.rs"]
mod tests;
