//! Dirty blocks as notes, so that the next process of a mount finds them after a death. Their bytes are in the arena.
//!
//! The next process seals all slices. A block may have been uploaded or sent as it was noted, so it must not change.

use super::{Dirty, DirtyBlock, DirtySlice};
use holdfast_common::Ino;
use holdfast_notes::kinds::{self, KeptBlock};
use holdfast_notes::{Arena, Edit, Found, Kept, Key, Notes};
use std::ops::Range;

const INDEX_BITS: u32 = 16;

/// What the notes must say of a block. None: it is gone.
pub struct Change(u64, Option<(KeptBlock, Option<Kept>)>);

impl Change {
    pub fn note(self, ino: Ino, edit: &mut Edit) {
        match self.1 {
            Some((note, kept)) => edit.put_kept((ino.get(), self.0), &note, kept),
            None => edit.remove::<KeptBlock>((ino.get(), self.0)),
        }
    }
}

impl DirtyBlock {
    /// None: it is stored.
    fn bytes(&self) -> Option<&[u8]> {
        match self {
            DirtyBlock::Open { buffer, .. } => Some(buffer.as_slice()),
            DirtyBlock::Uploading { bytes } | DirtyBlock::Failed { bytes, .. } | DirtyBlock::Inline { bytes, .. } => {
                Some(bytes)
            }
            DirtyBlock::Stored { .. } => None,
        }
    }
}

impl DirtySlice {
    fn keep(&self, index: usize, arena: &Arena) -> Option<(KeptBlock, Option<Kept>)> {
        let block = self.blocks.get(index)?;
        let (kept, is_stored) = (block.bytes().and_then(|bytes| arena.keep(bytes)), block.bytes().is_none());
        let (len, crc32c) = match *block {
            DirtyBlock::Stored { len, crc32c } => (len, crc32c),
            _ => (block.bytes()?.len() as u32, 0),
        };
        let block = kinds::DirtyBlock { len, crc32c, ..Default::default() };
        Some((KeptBlock { slice: self.pack_head(), block, is_stored, at: kept.as_ref().map(Kept::at) }, kept))
    }
}

/// The blocks whose notes are out of date.
#[derive(Debug, Default)]
pub struct Unnoted(Vec<(u64, Range<usize>)>);

impl Unnoted {
    /// `seq`: of their slice.
    pub fn add(&mut self, seq: u64, indexes: Range<usize>) {
        self.0.push((seq, indexes));
    }
}

impl Dirty {
    /// From now on new blocks are in this arena.
    pub fn keep_in(self, arena: Option<Arena>) -> Dirty {
        Dirty { arena, ..self }
    }

    pub fn is_kept(&self) -> bool {
        self.arena.is_some()
    }

    /// Whether some bytes would die with this process.
    pub fn has_unkept(&self) -> bool {
        let Some(arena) = &self.arena else { return true };
        let blocks = self.slices.iter().flat_map(|slice| &slice.blocks);
        blocks.filter_map(DirtyBlock::bytes).any(|bytes| arena.find(bytes).is_none())
    }

    /// What has changed since the last call.
    pub fn take_changes(&mut self) -> Vec<Change> {
        let blocks = self.unnoted.0.drain(..).flat_map(|(seq, indexes)| indexes.map(move |index| (seq, index)));
        let Some(arena) = &self.arena else { return Vec::new() };
        let change = |(seq, index): (u64, usize)| {
            let found = self.slices.binary_search_by_key(&seq, |slice| slice.seq).ok();
            Change(seq << INDEX_BITS | index as u64, found.and_then(|at| self.slices[at].keep(index, arena)))
        };
        blocks.map(change).collect()
    }
}

/// The slices that earlier processes have kept of a file, each with its number. None: some bytes are missing.
pub fn kept_slices(ino: Ino, found: &Found, notes: &Notes) -> Option<Vec<(u64, kinds::DirtySlice)>> {
    let mut slices: Vec<(u64, kinds::DirtySlice)> = Vec::new();
    for (key @ (_, number), KeptBlock { slice, mut block, is_stored, .. }) in found.all_of(ino.get()) {
        if !is_stored {
            block.bytes = notes.inherited::<KeptBlock>(key)?;
        }
        match slices.last_mut().filter(|(seq, _)| *seq == number >> INDEX_BITS) {
            Some((_, known)) => {
                known.len = known.len.max(slice.len);
                known.blocks.push(block);
            }
            None => {
                slices.push((number >> INDEX_BITS, kinds::DirtySlice { sealed: true, blocks: vec![block], ..slice }))
            }
        }
    }
    Some(slices)
}

/// The keys of the objects that a slice counts as stored.
pub fn stored_blocks(slice: &kinds::DirtySlice) -> impl Iterator<Item = Key> {
    let slice_id = slice.shared.as_ref().map_or(slice.slice_id, |shared| shared.slice_id);
    let stored = (0..).zip(&slice.blocks).filter(|(_, block)| block.bytes.is_empty());
    stored.map(move |(index, _)| (slice_id, index))
}
