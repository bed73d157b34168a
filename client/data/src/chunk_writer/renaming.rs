//! Gives slices of a lost session the ids of the live one, one object at a time. That is needed only if the live
//! session cannot take them over.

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

/// The slices of lost sessions that need new ids.
#[derive(Clone, Copy, Debug)]
pub enum Renewal {
    /// The cluster has refused those up to this number.
    Through(u64),
    /// Those with a failed upload. A proxy refuses the blocks of a session that cannot be taken over.
    Failed,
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
    pub fn first_foreign(&self, session: SessionId, renewal: Renewal) -> Option<Foreign> {
        let is_due = |slice: &&DirtySlice| match renewal {
            Renewal::Through(through) => slice.seq <= through,
            Renewal::Failed => slice.blocks.iter().any(|block| matches!(block, DirtyBlock::Failed { .. })),
        };
        let mut foreign = self.slices.iter().filter(|slice| SessionId::of_slice(slice.slice_id) != session);
        foreign.find(is_due).map(DirtySlice::to_foreign)
    }

    /// `copy`: the id under which the stored blocks were copied. `new_id` returns further ids of that session.
    /// False: the slices have changed meanwhile.
    pub fn rename(&mut self, foreign: &Foreign, copy: u64, mut new_id: impl FnMut() -> u64) -> bool {
        let first = self.slices.iter().find(|slice| slice.place().slice_id == foreign.slice_id);
        if first.map(DirtySlice::to_foreign).as_ref() != Some(foreign) {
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
