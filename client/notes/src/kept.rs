//! Notes that name bytes in the arena.
//!
//! Invariant: such bytes stay until their note is replaced or removed, whoever else drops them. So the next process
//! finds them whenever this one ends.

use crate::arena::{Arena, Kept};
use crate::kinds::{KeptBlock, KeptUpload};
use crate::log::{Edit, Flaw, Key, NAME_BYTES, Name, Note};
use crate::memory::{self, failed};
use crate::{Found, Notes};
use bytes::Bytes;
use std::fs::File;
use std::mem::ManuallyDrop;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd};
use std::sync::atomic::Ordering::Relaxed;

/// A note that may name bytes.
pub trait NamesBytes: Note {
    /// Their offset in the file of the notes, and their length.
    fn place(&self) -> Option<(u64, u32)>;
}

impl NamesBytes for KeptBlock {
    fn place(&self) -> Option<(u64, u32)> {
        self.at.zip(Some(self.block.len))
    }
}

impl NamesBytes for KeptUpload {
    fn place(&self) -> Option<(u64, u32)> {
        Some((self.at, self.len))
    }
}

const _: () = assert!(matches!(NAME_BYTES, [KeptBlock::KIND, KeptUpload::KIND]));

fn ranges<T: NamesBytes>(found: &Found) -> impl Iterator<Item = (Range<u64>, Name)> {
    let range = |(at, len): (u64, u32)| at..at.saturating_add(len.into());
    found.all::<T>().filter_map(move |(key, note)| Some((range(note.place()?), (T::KIND, key))))
}

impl Edit {
    /// `kept`: the bytes that the note names.
    pub fn put_kept<T: NamesBytes>(&mut self, key: Key, note: &T, kept: Option<Kept>) {
        self.put(key, note);
        self.1.last_mut().into_iter().zip(kept).for_each(|((_, named), kept)| *named = Some(kept));
    }
}

impl Notes {
    /// From now on written data is kept for the next process.
    pub fn keep_data(&self) {
        self.0.iter().for_each(|shared| shared.keeps_data.store(true, Relaxed));
    }

    /// None: written data is not kept.
    pub fn arena(&self) -> Option<&Arena> {
        self.0.as_ref().filter(|shared| shared.keeps_data.load(Relaxed)).map(|shared| &shared.arena)
    }

    /// Maps the data that earlier processes have kept. Call it when they have ended, before `take_parcel_away`.
    ///
    /// # Errors
    /// The notes are damaged, or the process may map no more memory.
    pub fn inherit_data(&self, found: &Found) -> Result<(), Flaw> {
        let Some(shared) = &self.0 else { return Ok(()) };
        let (from, all) = (memory::data_from(&shared.file)?, ranges::<KeptBlock>(found));
        let all = all.chain(ranges::<KeptUpload>(found));
        let mut named: Vec<_> = all.filter(|(range, _)| range.start >= from && !range.is_empty()).collect();
        named.sort_unstable_by_key(|(range, _)| range.start);
        let (ranges, names): (Vec<_>, Vec<_>) = named.into_iter().unzip();
        memory::check_inside(&shared.file, ranges.iter().map(|range| range.end).max().unwrap_or(0), 0)?;
        let kept = shared.arena.inherit(&ranges).map_err(failed)?;
        shared.memory.lock().named.extend(names.into_iter().zip(kept));
        Ok(())
    }

    /// The bytes that a note of an earlier process names. None: they were given up.
    pub fn inherited<T: NamesBytes>(&self, key: Key) -> Option<Bytes> {
        self.0.as_ref()?.memory.lock().named.get(&(T::KIND, key))?.inherited()
    }
}

/// Frees the kept data and the parcel of notes that no process uses. The next one reports that data as lost.
pub fn give_up_data(notes: BorrowedFd<'_>) {
    // SAFETY: the descriptor is open meanwhile, and is not closed here. Closing a copy would end this process's locks.
    memory::give_up_data(&ManuallyDrop::new(unsafe { File::from_raw_fd(notes.as_raw_fd()) }));
}

#[cfg(test)]
#[path = "kept_test.rs"]
mod tests;
