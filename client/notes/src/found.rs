//! Pure: the notes that a process has left. Each of them was checked, so none fails to decode later.

use crate::kinds;
use crate::log::{self, Edit, Flaw, HEAD_BYTES, Key, Name, Note};
use bytes::Bytes;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Found(pub(crate) BTreeMap<Name, Bytes>);

impl Found {
    /// # Errors
    /// The log is damaged, or has a kind of note that this program does not know.
    pub fn parse(log: &Bytes) -> Result<Found, Flaw> {
        let mut found = Found::default();
        for (name, entry) in log::live(log)? {
            let value = log.slice(entry.start + HEAD_BYTES..entry.end);
            kinds::check(name.0, &value)?;
            found.0.insert(name, value);
        }
        match found.missing_payload() {
            Some(number) => Err(Flaw::Damaged(format!("payload {number} is missing"))),
            None => Ok(found),
        }
    }

    fn missing_payload(&self) -> Option<u64> {
        let dirty = self.all::<kinds::DirtySlice>().flat_map(|(_, slice)| slice.blocks).map(|block| block.payload);
        let mut numbers = dirty.chain(self.all::<kinds::Block>().map(|(_, block)| block.payload));
        numbers.find(|number| *number != 0 && self.payload(*number).is_none())
    }

    /// None for the number 0.
    pub fn payload(&self, number: u64) -> Option<Bytes> {
        self.get::<kinds::Payload>((number, 0)).filter(|_| number != 0).map(|payload| payload.bytes)
    }

    /// A log of these notes.
    pub fn to_log(&self) -> Vec<u8> {
        let mut edit = Edit::default();
        for (name, value) in &self.0 {
            edit.head(*name, value.len() as u32);
            edit.0.extend_from_slice(value);
        }
        edit.0
    }

    pub fn get<T: Note>(&self, key: Key) -> Option<T> {
        T::decode(self.0.get(&(T::KIND, key))?.clone()).ok()
    }

    /// In the order of their keys.
    pub fn all<T: Note>(&self) -> impl Iterator<Item = (Key, T)> {
        self.between((0, 0), (u64::MAX, u64::MAX))
    }

    /// Those whose key begins with this number.
    pub fn all_of<T: Note>(&self, first: u64) -> impl Iterator<Item = (Key, T)> {
        self.between((first, 0), (first, u64::MAX))
    }

    fn between<T: Note>(&self, from: Key, to: Key) -> impl Iterator<Item = (Key, T)> {
        let values = self.0.range((T::KIND, from)..=(T::KIND, to));
        values.filter_map(|((_, key), value)| Some((*key, T::decode(value.clone()).ok()?)))
    }
}
