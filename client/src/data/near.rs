//! Near: how much of a file is in the caches of this machine, for `holdfast warmup`.

use super::read_plan::Source;
use super::{Data, OpenFile};
use crate::error::ClientError;
use crate::meta::MetaApi;
use crate::object::keys;
use crate::object::sums::PART_BYTES;
use holdfast_proto::limits::CHUNK_BYTES;

/// A part of a file. Holes and inline data do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Near {
    /// Where the next part begins. None: this was the last one.
    pub next: Option<u64>,
    /// Bytes in a cache, before they were dropped.
    pub near: u64,
    /// Bytes that can be in a cache.
    pub total: u64,
}

impl<M: MetaApi> Data<M> {
    /// Looks at one chunk of a file, from an offset on. With `evicts`, drops it from the caches.
    pub async fn near(&self, file: &OpenFile, from: u64, evicts: bool) -> Result<Near, ClientError> {
        let (plan, size) = self.plan(&file.inode, from, u64::from(CHUNK_BYTES)).await?;
        let next = from.saturating_add(u64::from(CHUNK_BYTES));
        let mut found = Near { next: (next < size).then_some(next), ..Near::default() };
        for piece in plan {
            let (Source::Block(block, offset) | Source::Part(block, offset)) = piece.source else { continue };
            let len = piece.range.end - piece.range.start;
            let end = offset + len as u32;
            let parts = offset / PART_BYTES * PART_BYTES..end.next_multiple_of(PART_BYTES).min(block.len);
            let on_disk = self.blocks.is_near(block, &parts).await;
            found.total += len;
            found.near += if on_disk || self.parts.has(block, &parts) { len } else { 0 };
            if evicts {
                self.parts.forget(block);
                self.blocks.store.forget(&keys::block_key(block.id.slice_id, block.id.index, block.len));
            }
        }
        Ok(found)
    }
}
