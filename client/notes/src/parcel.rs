//! The parcel: what a process has only in its own memory, on its way to the next one. Programs wait for neither copy of
//! its blocks: the old process writes them while it still serves, and the new one maps them. Such a block is a
//! *payload*.
//!
//! Invariant: a parcel lies behind all earlier ones, and its bytes stay while the notes name it or a process maps it.

use crate::arena::free;
use crate::log::{Edit, Flaw, Key, Note};
use crate::memory::{self, PARCEL_AT, failed};
use crate::{Found, Notes, kinds};
use bytes::Bytes;
use memmap2::{Mmap, MmapOptions};
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// A parcel is written in pieces of this size.
const PIECE_BYTES: usize = 1 << 20;
/// Offsets that a parcel may use, while the arena grows behind it. Only those that are written take memory.
const ROOM_BYTES: u64 = 1 << 40;

/// A parcel that is being written.
#[derive(Debug)]
pub struct Parcel<'a> {
    notes: &'a Notes,
    file: &'a File,
    edit: Edit,
    start: u64,
    /// Bytes so far.
    written: io::Result<u64>,
    /// Numbers of payloads, by the address and length of their bytes. Those are kept, so no others get that address.
    payloads: HashMap<(*const u8, usize), (u64, Bytes)>,
}

/// A parcel that was read.
#[derive(Debug)]
pub(crate) struct Mapped {
    map: Mmap,
    file: Arc<File>,
    range: Range<u64>,
    /// No later process can need it.
    is_taken: AtomicBool,
}

struct MappedBytes(Arc<Mapped>);

impl AsRef<[u8]> for MappedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.0.map
    }
}

impl Drop for Mapped {
    fn drop(&mut self) {
        if self.is_taken.load(Relaxed) {
            free(&self.file, self.range.clone());
        }
    }
}

impl Parcel<'_> {
    /// Copies a block that a note may need later. The process may still serve meanwhile.
    pub fn put_payload(&mut self, bytes: Bytes) {
        let (place, number) = ((bytes.as_ptr(), bytes.len()), self.payloads.len() as u64 + 1);
        if !self.payloads.contains_key(&place) {
            self.put((number, 0), &kinds::Payload { bytes: bytes.clone() });
            self.payloads.insert(place, (number, bytes));
        }
    }

    /// For the two fields of a note: if a payload has these bytes, empties them and returns its number. Otherwise 0.
    pub fn refer(&self, bytes: &mut Bytes) -> u64 {
        let number = self.payloads.get(&(bytes.as_ptr(), bytes.len())).map(|(number, _)| *number);
        number.inspect(|_| bytes.clear()).unwrap_or(0)
    }

    pub fn put<T: Note>(&mut self, key: Key, note: &T) {
        self.edit.put(key, note);
        if self.edit.0.len() >= PIECE_BYTES {
            self.write();
        }
    }

    /// From now on the next process finds it. Nothing else may run in this one until `take_parcel_away`.
    ///
    /// # Errors
    /// There was no memory for it.
    pub fn leave(mut self) -> io::Result<()> {
        self.write();
        self.notes.put(kinds::ONLY, &kinds::Parcel { len: self.written?, offset: self.start - PARCEL_AT });
        Ok(())
    }

    fn write(&mut self) {
        if let Ok(len) = self.written {
            self.written =
                self.file.write_all_at(&self.edit.0, self.start + len).map(|()| len + self.edit.0.len() as u64);
        }
        self.edit.0.clear();
    }
}

impl Notes {
    /// # Errors
    /// These notes are off.
    pub fn begin_parcel(&self) -> io::Result<Parcel<'_>> {
        let shared = self.0.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        let (file, start) = (&*shared.file, shared.arena.reserve(ROOM_BYTES)?);
        Ok(Parcel { notes: self, file, edit: Edit::default(), start, written: Ok(0), payloads: HashMap::new() })
    }

    /// None: the last process has left no parcel. It has died.
    ///
    /// # Errors
    /// The parcel is damaged.
    pub fn read_parcel(&self, found: &Found) -> Result<Option<Found>, Flaw> {
        let (Some(shared), Some(kinds::Parcel { len, offset })) = (&self.0, found.get(kinds::ONLY)) else {
            return Ok(None);
        };
        let start = PARCEL_AT.saturating_add(offset);
        if start < memory::data_from(&shared.file)? {
            return Ok(None);
        }
        memory::check_inside(&shared.file, start, len)?;
        // SAFETY: the file never becomes shorter, and the invariant keeps these bytes as they are.
        let map = unsafe { MmapOptions::new().offset(start).len(len as usize).map(&*shared.file) }.map_err(failed)?;
        let file = shared.file.clone();
        let mapped = Arc::new(Mapped { map, file, range: start..start + len, is_taken: false.into() });
        *shared.parcel.lock() = Arc::downgrade(&mapped);
        Found::parse(&Bytes::from_owner(MappedBytes(mapped))).map(Some)
    }

    /// Call it before anything happens to the data that the parcel has. Frees all parcels: the one that this process
    /// has read when its last bytes are dropped, and the others at once. Frees what no note names of earlier arenas.
    pub fn take_parcel_away(&self) {
        self.remove::<kinds::Parcel>(kinds::ONLY);
        let Some(shared) = self.0.clone() else { return };
        let mapped = shared.parcel.lock().upgrade().inspect(|mapped| mapped.is_taken.store(true, Relaxed));
        let unused = shared.arena.unused(PARCEL_AT, mapped.map(|mapped| mapped.range.clone()));
        let free_all = move || unused.into_iter().for_each(|range| free(&shared.file, range));
        // Programs do not wait for it. Without a thread, the next hand-over frees them.
        let _ = std::thread::Builder::new().name("parcels".into()).spawn(free_all);
    }
}
