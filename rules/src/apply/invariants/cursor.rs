//! Reads the records of one kind in key order, a page at a time, so that several kinds can advance side by side.

use crate::store::keys::{self, Key};
use crate::store::{KvRead, StoreError, read};
use std::ops::ControlFlow;

/// A page ends when it has this many bytes.
const PAGE_BYTES: usize = 128 << 10;

pub type Pair<'a> = (&'a [u8], &'a [u8]);

/// For kinds whose keys begin with a number.
pub struct Cursor<'a> {
    view: &'a dyn KvRead,
    /// Where the next page begins. None: there is none.
    from: Option<Vec<u8>>,
    end: Key,
    bytes: Vec<u8>,
    /// For each pair of the page: its number, and where in `bytes` its key begins, its value begins, and it ends.
    pairs: Vec<(u64, [usize; 3])>,
    taken_count: usize,
}

impl<'a> Cursor<'a> {
    pub fn new(view: &'a dyn KvRead, prefix: &Key) -> Cursor<'a> {
        let from = Some(prefix.to_vec());
        Cursor { view, from, end: prefix.end(), bytes: Vec::new(), pairs: Vec::new(), taken_count: 0 }
    }

    /// The number in the next key. None at the end.
    pub fn number(&mut self) -> Result<Option<u64>, StoreError> {
        if self.taken_count == self.pairs.len()
            && let Some(from) = self.from.take()
        {
            self.read_page(&from)?;
        }
        Ok(self.pairs.get(self.taken_count).map(|(number, _)| *number))
    }

    /// The next pair, if its key has this number. It stays the next one.
    pub fn peek(&mut self, number: u64) -> Result<Option<Pair<'_>>, StoreError> {
        Ok((self.number()? == Some(number)).then(|| self.pair(self.taken_count)))
    }

    /// Takes the next pair, if its key has this number.
    pub fn take(&mut self, number: u64) -> Result<Option<Pair<'_>>, StoreError> {
        if self.number()? != Some(number) {
            return Ok(None);
        }
        self.taken_count += 1;
        Ok(Some(self.pair(self.taken_count - 1)))
    }

    fn pair(&self, at: usize) -> Pair<'_> {
        let (_, [key, value, end]) = self.pairs[at];
        (&self.bytes[key..value], &self.bytes[value..end])
    }

    fn read_page(&mut self, from: &[u8]) -> Result<(), StoreError> {
        self.bytes.clear();
        self.pairs.clear();
        self.taken_count = 0;
        read::scan(self.view, &Key::from_stored(from), &self.end, |key, value| {
            let at = self.bytes.len();
            if at >= PAGE_BYTES {
                self.from = Some(key.to_vec());
                return Ok(ControlFlow::Break(()));
            }
            self.bytes.extend_from_slice(key);
            self.bytes.extend_from_slice(value);
            self.pairs.push((keys::parse_number(key)?, [at, at + key.len(), self.bytes.len()]));
            Ok(ControlFlow::Continue(()))
        })
    }
}
