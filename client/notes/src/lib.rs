//! Notes: what the next process of a mount must know, in memory that outlives this one. Each layer notes its part
//! before it acts. A note costs no system call. client/fuse/src/keeper/hand-over.md explains the hand-over.
//!
//! The notes are a log in shared memory. A single store to memory commits a group of changes. A log that has doubled is
//! compacted into a second one. With `--writeback` the notes have a copy of each small file until it is sent. So each
//! log keeps its pages for the next burst, because a new page costs more than all notes in it.
//!
//! Each layer notes its own state (`kinds.rs`):
//!
//! - fuse: the result of `FUSE_INIT`, so that the next server needs no handshake, and the permits of ioctls.
//! - vfs: handles, owners of locks, delegated locks, held orphans, files of shared memory, the agent's running calls
//!   and abandoned requests.
//! - data: a bound of the slice ids, so that no object name or cipher stream is used twice. Also each dirty block, and
//!   which files have lost data.
//! - meta: session and key, the last seq of each slot, answers, and the steps of `--writeback`.
//! - blocks: which blocks are only in memory, and where. They are uploaded before the steps that name them are sent.
//!
//! Inode numbers are the cluster's, and the kernel keeps the positions in directories, so neither needs a note. Caches
//! are not passed on, except the one on disk.
//!
//! The notes have a version, and `tests/fixtures/notes-1` is what later releases must read. A server refuses another
//! version, or a kind that it does not know. That happens while the old server can still go on.

mod arena;
mod found;
mod kept;
pub mod kinds;
mod log;
mod memory;
mod parcel;
mod request;

pub use arena::{Arena, Buffer, Kept};
pub use found::Found;
pub use kept::{NamesBytes, give_up_data};
pub use log::{Edit, Flaw, Key, Note};
pub use memory::VERSION;
pub use parcel::Parcel;
pub use request::Request;

use memory::Memory;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

/// The notes of one mount. Clones are the same notes. The default notes nothing: only a mount has a next process.
#[derive(Clone, Debug, Default)]
pub struct Notes(Option<Arc<Shared>>);

#[derive(Debug)]
struct Shared {
    /// Closing any descriptor of it would end the locks of this process (fcntl(2)), so all users share this one.
    file: Arc<File>,
    arena: Arena,
    keeps_data: AtomicBool,
    memory: Mutex<Memory>,
    /// What earlier processes have noted about requests that have not come again yet.
    inherited: Mutex<HashMap<u64, Found>>,
    /// The parcel that this process has read.
    parcel: Mutex<Weak<parcel::Mapped>>,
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
        let (memory, file) = (Mutex::new(Memory::map(&file)?), Arc::new(file));
        let (arena, keeps_data, inherited, parcel) =
            (Arena::new(file.clone()), false.into(), Mutex::default(), Mutex::default());
        Ok(Notes(Some(Arc::new(Shared { file, arena, keeps_data, memory, inherited, parcel }))))
    }

    /// For the keeper.
    pub fn file(&self) -> Option<&File> {
        self.0.as_ref().map(|shared| &*shared.file)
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
        let unnamed = memory.name_bytes();
        // To free them may take a system call.
        drop(memory);
        drop(unnamed);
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
}

#[cfg(test)]
#[path = "notes_test.rs"]
mod tests;
