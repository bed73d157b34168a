//! Reads the image, and keeps the last few leaves at hand. Work on many files reads neighbours of a few keys, and the
//! search for a leaf costs more than the search in it.
//!
//! A cursor may miss writes that come after its creation. So its user must find the keys of a drain elsewhere: in the
//! frozen generation, or among the saved values of a still state.

use super::sled_image::{Leaf, SledImage};
use bytes::Bytes;
use holdfast_rules::store::keys::STATE_END;
use holdfast_rules::store::{KvRead, StoreError, Visit};
use std::cell::RefCell;
use std::ops::ControlFlow;
use std::rc::Rc;

/// About the kinds of records that one file has.
const LEAVES_MAX: usize = 6;

pub struct Cursor<'a> {
    image: &'a SledImage,
    /// The one that was used last comes first.
    leaves: RefCell<[Option<Rc<Leaf>>; LEAVES_MAX]>,
}

impl Cursor<'_> {
    pub fn new(image: &SledImage) -> Cursor<'_> {
        Cursor { image, leaves: RefCell::default() }
    }

    fn leaf(&self, key: &[u8]) -> Result<Rc<Leaf>, StoreError> {
        let mut leaves = self.leaves.borrow_mut();
        let kept = leaves.iter().flatten().enumerate().find(|(_, leaf)| leaf.covers(key));
        let (at, leaf) = match kept {
            Some((at, leaf)) => (at, leaf.clone()),
            None => (LEAVES_MAX - 1, Rc::new(self.image.leaf(key)?)),
        };
        leaves[..=at].rotate_right(1);
        Ok(leaves[0].insert(leaf).clone())
    }

    /// Reads [start, end) leaf by leaf. `visit` gets each leaf with the part of that range which it covers.
    ///
    /// # Errors
    /// sled failed.
    pub(crate) fn scan_leaves(
        &self,
        start: &[u8],
        end: &[u8],
        mut visit: impl FnMut((&[u8], &[u8]), &Leaf) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let (mut from, end, mut before) = (start, end.min(&STATE_END), None);
        while from < end {
            let leaf = self.leaf(from)?;
            if visit((from, leaf.end().unwrap_or(end).min(end)), &leaf).is_break() {
                break;
            }
            from = before.insert(leaf).end().unwrap_or(end);
        }
        Ok(())
    }
}

impl KvRead for Cursor<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.leaf(key)?.get(key).map(Bytes::copy_from_slice))
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.scan_leaves(start, end, |range, leaf| leaf.pairs(range).try_for_each(|(key, value)| visit(key, value)))
    }
}

/// Sees all earlier writes.
impl KvRead for SledImage {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Cursor::new(self).get(key)
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        Cursor::new(self).scan(start, end, visit)
    }
}
