//! Copies the bytes of imported pieces into the volume, for `holdfast import --copy`. The metadata exchanges the pieces
//! as it does for compaction, so files and times do not change, and a piece that was overwritten meanwhile stays so.

use super::Compactor;
use crate::layout::range_of;
use crate::read_plan::Span;
use crate::session_id::SessionId;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_blocks::read::Manner;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;

/// Blocks of one piece that are on their way.
const BLOCKS_MAX: usize = 4;

impl Compactor {
    /// Makes one slice of some pieces: of one of any size, or of several that fill at most a block together. Each comes
    /// with its twins, which show the same bytes in clones, and share the copy.
    ///
    /// # Errors
    /// `Damaged`: an object has changed. Or a store or the cluster failed. The files are as they were.
    pub async fn copy_in(&self, twins: &[Vec<pb::FilePiece>]) -> Result<(), ClientError> {
        let (block_bytes, mut blocks, mut slice_len) = (self.config.block_bytes, Vec::<Vec<Span>>::new(), 0);
        for first in twins.iter().filter_map(|twins| twins.first()) {
            let (ino, slice) = (first.key.unwrap_or_default().ino, first.slice.clone().unwrap_or_default());
            self.fetcher.reach_sources(Ino::new(ino), std::slice::from_ref(&slice)).await?;
            let range = range_of(&slice);
            for start in range.clone().step_by(block_bytes as usize) {
                let plan =
                    self.fetcher.plan_of(start..range.end.min(start + u64::from(block_bytes)), vec![slice.clone()])?;
                match blocks.last_mut().filter(|_| twins.len() > 1) {
                    Some(only) => only.extend(plan),
                    None => blocks.push(plan),
                }
            }
            slice_len += slice.len;
        }
        let slice_id = self.slice_ids.next(SessionId::of(&self.meta));
        let copy = async |(index, plan)| {
            let block = self.fetcher.gather(plan, Manner::Whole).await?.concat();
            self.uploader.put_packed(slice_id, index, Bytes::from(block)).await
        };
        let block_crc32c = stream::iter((0..).zip(blocks)).map(copy).buffered(BLOCKS_MAX).try_collect().await?;
        self.exchange(twins.concat(), slice_id, slice_len, block_crc32c).await
    }
}
