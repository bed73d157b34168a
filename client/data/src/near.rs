//! Near: how much of a file is in the caches of this machine, for `holdfast warmup`.

use super::read_plan::Source;
use super::{Data, OpenFile};
use holdfast_blocks::codec::sums::PART_BYTES;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::limits::CHUNK_BYTES;
use std::collections::HashSet;

/// A part of a file. Holes and inline data do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Near {
    /// Where the next part begins. None: this was the last one.
    pub next: Option<u64>,
    /// Bytes in the cache, before they were dropped. The memory counts only for a mount without a cache on disk.
    pub near: u64,
    /// Bytes that can be in a cache.
    pub total: u64,
}

/// What to do with the part. The numbers are those of the request to a mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aim {
    Check = 0,
    Evict = 1,
    /// It was just read. The disk gets what it has missed because it was busy, or because the memory had the bytes.
    Complete = 2,
}

impl Aim {
    pub fn of(number: u64) -> Option<Aim> {
        [Aim::Check, Aim::Evict, Aim::Complete].into_iter().find(|aim| *aim as u64 == number)
    }
}

impl<M: MetaApi> Data<M> {
    /// Looks at one chunk of a file, from an offset on. A warmup names each file that it wants, so what this handle
    /// reads afterwards brings no neighbours.
    pub async fn near(&self, file: &OpenFile, from: u64, aim: Aim) -> Result<Near, ClientError> {
        let store = &self.blocks.store;
        if from == 0 {
            // The next open reads the objects that the cluster names.
            self.forget_slices(file.ino);
        }
        let (plan, size) = self.plan(&file.inode, from, u64::from(CHUNK_BYTES)).await?;
        file.stop_counting(size);
        if let Some(disk) = store.disk_cache.as_ref().filter(|_| aim == Aim::Complete) {
            // Or the rest of the warmup would evict these blocks first, as data that nobody has read again.
            for piece in &plan {
                let (Source::Block(block, _) | Source::Part(block, _)) = &piece.source else { continue };
                disk.note_use(block.name());
            }
            store.catch_up().await?;
        }
        let next = from.saturating_add(u64::from(CHUNK_BYTES));
        let mut found = Near { next: (next < size).then_some(next), ..Near::default() };
        // A disk that is full does not keep them.
        let mut brought = HashSet::new();
        for piece in plan {
            let (Source::Block(block, offset) | Source::Part(block, offset)) = piece.source else { continue };
            let len = piece.range.end - piece.range.start;
            let end = offset + len as u32;
            let parts = offset / PART_BYTES * PART_BYTES..end.next_multiple_of(PART_BYTES).min(block.len);
            let is_on_disk = || store.is_on_disk(block.name(), parts.start.into()..parts.end.into());
            let mut on_disk = is_on_disk().await;
            if aim == Aim::Complete && !on_disk && brought.insert(block.id) {
                store.bring_to_disk(block.name()).await?;
                store.catch_up().await?;
                on_disk = is_on_disk().await;
            }
            found.total += len;
            let is_near = if store.disk_cache.is_some() { on_disk } else { self.parts.has(block, &parts) };
            found.near += if is_near { len } else { 0 };
            if aim == Aim::Evict {
                self.guesser.guesses.forget(block.id);
                self.parts.forget(block);
                store.forget(block.name());
            }
        }
        if aim == Aim::Evict {
            store.catch_up().await?;
        }
        Ok(found)
    }
}
