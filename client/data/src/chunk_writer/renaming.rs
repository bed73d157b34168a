//! Gives slices of a lost session the ids of the live one, one object at a time.

use super::{Dirty, DirtyBlock, DirtySlice};
use crate::session_id::SessionId;
use holdfast_blocks::read::Block;

/// The slices of a lost session that have one name in the store.
#[derive(Debug, PartialEq, Eq)]
pub struct Foreign {
    slice_id: u64,
    /// They need a copy under the new name.
    pub stored: Vec<Block>,
    /// The others cannot be renamed until their uploads have ended.
    pub is_uploading: bool,
}

impl DirtySlice {
    fn to_foreign(&self) -> Foreign {
        Foreign {
            slice_id: self.place().slice_id,
            stored: (0..self.blocks.len() as u32).filter_map(|index| self.stored(index)).collect(),
            is_uploading: self.blocks.iter().any(|block| matches!(block, DirtyBlock::Uploading { .. })),
        }
    }
}

impl Dirty {
    pub fn first_foreign(&self, session: SessionId) -> Option<Foreign> {
        self.slices.iter().find(|slice| SessionId::of_slice(slice.slice_id) != session).map(DirtySlice::to_foreign)
    }

    /// `copy`: the id under which the stored blocks were copied. `new_id` returns further ids of that session.
    /// False: the slices have changed meanwhile.
    pub fn rename(&mut self, foreign: &Foreign, copy: u64, mut new_id: impl FnMut() -> u64) -> bool {
        if self.first_foreign(SessionId::of_slice(copy)).as_ref() != Some(foreign) {
            return false;
        }
        for slice in self.slices.iter_mut().filter(|slice| slice.place().slice_id == foreign.slice_id) {
            match &mut slice.shared {
                Some(shared) => {
                    shared.slice_id = copy;
                    slice.slice_id = new_id();
                }
                None => slice.slice_id = copy,
            }
            self.unnoted.add(slice.seq, 0..slice.blocks.len());
        }
        true
    }
}
