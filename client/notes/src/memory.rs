//! The shared memory of the notes: a file without a name (memfd), which has only the pages that were written.
//!
//! | page | log 0 | log 1 | parcels, and segments of the arena |. The page has `MAGIC`, the version, the tip (which log
//! counts, and how much), and the offset before which data was given up.
//!
//! Invariant: bytes are written before the tip names them, and the tip changes in one store. So the notes are whole
//! whenever their process dies.

use crate::arena::{Kept, PAGE_BYTES, free};
use crate::log::{self, Edit, Flaw, Name};
use bytes::Bytes;
use memmap2::{MmapMut, MmapOptions};
use nix::libc;
use nix::sys::memfd::{MFdFlags, memfd_create};
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::mem::ManuallyDrop;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};

/// It changes only if a release writes what the release before would misread. New fields and their defaults do not.
pub const VERSION: u32 = 1;
const MAGIC: &[u8; 8] = b"holdfast";
const VERSION_AT: usize = 8;
const TIP_AT: usize = 16;
const GIVEN_UP_AT: u64 = 24;
/// Room for about three million open files.
const LOG_BYTES: usize = 256 << 20;
pub(crate) const PARCEL_AT: u64 = (PAGE_BYTES + 2 * LOG_BYTES) as u64;
/// A log is compacted when it has grown by its live entries and by so much, or later.
const SLACK_BYTES: usize = 256 << 10;
/// So much of each log keeps its pages. Steps of `--writeback` fill and empty it many times a second, and a new page
/// costs more than all that is noted in it.
const KEPT_BYTES: usize = 16 << 20;
const SECOND_LOG: u64 = 1 << 63;
/// The tip of notes that miss a change.
const OVERFLOWN: u64 = u64::MAX;

#[derive(Debug)]
pub(crate) struct Memory {
    map: MmapMut,
    /// The length at which the log is compacted.
    len_max: usize,
    pub edit: Edit,
    /// The bytes that notes name. They are not freed when this process ends.
    pub named: ManuallyDrop<HashMap<Name, Kept>>,
}

/// Where the log of a tip begins, and its length.
fn place(tip: u64) -> Result<(usize, usize), Flaw> {
    let (start, len) = (PAGE_BYTES + usize::from(tip & SECOND_LOG != 0) * LOG_BYTES, tip & !SECOND_LOG);
    if len > LOG_BYTES as u64 { Err(Flaw::Overflow) } else { Ok((start, len as usize)) }
}

pub(crate) fn new_file() -> io::Result<File> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the structure lives as long as the call.
    unsafe { libc::getrlimit(libc::RLIMIT_FSIZE, &raw mut limit) };
    // The kernel kills a process that exceeds it.
    if limit.rlim_cur != libc::RLIM_INFINITY {
        return Err(io::Error::other("the size of files is limited (ulimit -f)"));
    }
    let file = File::from(memfd_create(c"holdfast-notes", MFdFlags::MFD_CLOEXEC)?);
    file.set_len(PARCEL_AT)?;
    file.write_all_at(&[&MAGIC[..], &VERSION.to_le_bytes()].concat(), 0)?;
    Ok(file)
}

pub(crate) fn failed(error: io::Error) -> Flaw {
    Flaw::Damaged(error.to_string())
}

pub(crate) fn check_inside(file: &File, at: u64, len: u64) -> Result<(), Flaw> {
    let is_inside = at.saturating_add(len) <= file.metadata().map_err(failed)?.len();
    if is_inside { Ok(()) } else { Err(Flaw::Damaged(format!("{len} bytes at {at} are beyond their end"))) }
}

fn read(file: &File, at: u64, len: u64) -> Result<Bytes, Flaw> {
    check_inside(file, at, len)?;
    let mut bytes = vec![0; len as usize];
    file.read_exact_at(&mut bytes, at).map_err(failed)?;
    Ok(bytes.into())
}

/// The tip, after a check of the page.
fn tip_of(file: &File) -> Result<u64, Flaw> {
    let page = read(file, 0, TIP_AT as u64 + 8).map_err(|_| Flaw::Foreign)?;
    let version = page[VERSION_AT..].first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
    match (page.starts_with(MAGIC), version) {
        (false, _) => Err(Flaw::Foreign),
        (true, VERSION) => Ok(page[TIP_AT..].first_chunk().map_or(OVERFLOWN, |bytes| u64::from_ne_bytes(*bytes))),
        (true, other) => Err(Flaw::Version(other)),
    }
}

/// Parcels and kept data begin at this offset, or later.
pub(crate) fn data_from(file: &File) -> Result<u64, Flaw> {
    let given_up = read(file, GIVEN_UP_AT, 8)?.first_chunk().map_or(0, |bytes| u64::from_ne_bytes(*bytes));
    Ok(given_up.max(PARCEL_AT))
}

pub(crate) fn give_up_data(file: &File) {
    let end = file.metadata().map_or(PARCEL_AT, |file| file.len());
    if file.write_all_at(&end.to_ne_bytes(), GIVEN_UP_AT).is_ok() {
        free(file, PARCEL_AT..end);
    }
}

/// The log that counts. No other process may write meanwhile.
pub(crate) fn read_log(file: &File) -> Result<Bytes, Flaw> {
    let (start, len) = place(tip_of(file)?)?;
    read(file, start as u64, len as u64)
}

impl Memory {
    pub fn map(file: &File) -> Result<Memory, Flaw> {
        tip_of(file)?;
        check_inside(file, PARCEL_AT, 0)?;
        // SAFETY: the file never becomes shorter, and the keeper lets only one process at a time use it.
        let map = unsafe { MmapOptions::new().len(PARCEL_AT as usize).map_mut(file) };
        let map = map.map_err(failed)?;
        Ok(Memory { map, len_max: SLACK_BYTES, edit: Edit::default(), named: ManuallyDrop::default() })
    }

    fn tip(&mut self) -> &AtomicU64 {
        // SAFETY: the mapping begins at a page, so these eight bytes of it are aligned. They are used in no other way.
        unsafe { AtomicU64::from_ptr(self.map.as_mut_ptr().add(TIP_AT).cast()) }
    }

    /// Adds `self.edit` to the log.
    pub fn append(&mut self, file: &File) {
        if place(self.tip().load(Ordering::Relaxed)).is_ok_and(|(_, len)| len > self.len_max) {
            self.compact(file);
        }
        let (tip, more) = (self.tip().load(Ordering::Relaxed), self.edit.0.len());
        let Ok((start, len)) = place(tip) else { return };
        if len + more > LOG_BYTES {
            tracing::error!("{}: no other process can take it over", Flaw::Overflow);
            return self.tip().store(OVERFLOWN, Ordering::Release);
        }
        self.map[start + len..][..more].copy_from_slice(&self.edit.0);
        self.tip().store(tip + more as u64, Ordering::Release);
    }

    /// Call it after `append`. Returns the bytes that the notes of `self.edit` had named before.
    pub fn name_bytes(&mut self) -> Vec<Kept> {
        let change = |(name, kept)| match kept {
            Some(kept) => self.named.insert(name, kept),
            None => self.named.remove(&name),
        };
        self.edit.1.drain(..).filter_map(change).collect()
    }

    /// Copies the entries that count to the other log.
    fn compact(&mut self, file: &File) {
        let tip = self.tip().load(Ordering::Relaxed);
        let other = (tip ^ SECOND_LOG) & SECOND_LOG;
        let (Ok((from, old_len)), Ok((to, mut len))) = (place(tip), place(other)) else { return };
        let Ok(entries) = log::live(&self.map[from..from + old_len]) else { return };
        for entry in entries.into_values() {
            self.map.copy_within(from + entry.start..from + entry.end, to + len);
            len += entry.len();
        }
        self.tip().store(other | len as u64, Ordering::Release);
        let needed = 2 * len + SLACK_BYTES;
        // After a burst of steps, there is room for the next ones. So most are gone before they would be copied.
        let roomy = (6 * len).max(self.len_max / 8 * 7).min(KEPT_BYTES / 4 * 3);
        self.len_max = needed.max(roomy).min(len.midpoint(LOG_BYTES));
        if old_len > KEPT_BYTES.max(2 * needed) {
            for (start, kept) in [(from, KEPT_BYTES), (to, len.max(KEPT_BYTES))] {
                free(file, (start + kept) as u64..(start + LOG_BYTES) as u64);
            }
        }
    }
}
