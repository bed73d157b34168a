//! Pure: the format of notes. A log is a row of entries, and the last entry of a key counts.
//!
//! entry: kind u8 | key 2 * u64 LE | length u32 LE | value. The length `REMOVED` has no value.

use crate::arena::Kept;
use bytes::{Buf, BufMut};
use std::collections::HashMap;
use std::ops::Range;

/// Two numbers whose meaning depends on the kind of a note.
pub type Key = (u64, u64);
/// A kind and a key.
pub(crate) type Name = (u8, Key);

pub(crate) const HEAD_BYTES: usize = 21;
/// The kinds that may name bytes in the arena.
pub(crate) const NAME_BYTES: [u8; 2] = [31, 32];
const REMOVED: u32 = u32::MAX;

/// Why notes cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    #[error("these are no notes of a mount")]
    Foreign,
    #[error("the notes of this mount have version {0}, which this program cannot read")]
    Version(u32),
    #[error("the notes of this mount have outgrown their memory")]
    Overflow,
    #[error("the notes of this mount are damaged: {0}")]
    Damaged(String),
}

/// A value of one kind.
pub trait Note: prost::Message + Default {
    const KIND: u8;
}

/// Changes that take effect together, or not at all.
#[derive(Debug, Default)]
pub struct Edit(
    pub(crate) Vec<u8>,
    /// The bytes in the arena that each of these notes names from now on.
    pub(crate) Vec<(Name, Option<Kept>)>,
);

impl Edit {
    pub fn put<T: Note>(&mut self, key: Key, note: &T) {
        self.head((T::KIND, key), note.encoded_len() as u32);
        // A vector has room for everything.
        let _ = note.encode(&mut self.0);
    }

    pub fn remove<T: Note>(&mut self, key: Key) {
        self.erase((T::KIND, key));
    }

    /// None removes the note.
    pub fn set<T: Note>(&mut self, key: Key, note: Option<&T>) {
        match note {
            Some(note) => self.put(key, note),
            None => self.remove::<T>(key),
        }
    }

    pub(crate) fn erase(&mut self, name: Name) {
        self.head(name, REMOVED);
    }

    pub(crate) fn head(&mut self, (kind, (first, second)): Name, len: u32) {
        if NAME_BYTES.contains(&kind) {
            self.1.push(((kind, (first, second)), None));
        }
        self.0.put_u8(kind);
        self.0.put_u64_le(first);
        self.0.put_u64_le(second);
        self.0.put_u32_le(len);
    }
}

/// Where the entries that count are in a log, each with its head.
pub(crate) fn live(log: &[u8]) -> Result<HashMap<Name, Range<usize>>, Flaw> {
    let (mut entries, mut at) = (HashMap::new(), 0);
    while at < log.len() {
        let cut = || Flaw::Damaged(format!("the entry at byte {at} is cut off"));
        let mut head = log.get(at..at + HEAD_BYTES).ok_or_else(cut)?;
        let (name, len) = ((head.get_u8(), (head.get_u64_le(), head.get_u64_le())), head.get_u32_le());
        let end = at + HEAD_BYTES + if len == REMOVED { 0 } else { len as usize };
        if end > log.len() {
            return Err(cut());
        }
        match len {
            REMOVED => entries.remove(&name),
            _ => entries.insert(name, at..end),
        };
        at = end;
    }
    Ok(entries)
}
