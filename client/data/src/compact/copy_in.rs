//! Copies the bytes of imported pieces into the volume, for `holdfast import --copy`. The metadata exchanges the pieces
//! as it does for compaction, so files and times do not change, and a piece that was overwritten meanwhile stays so.

use crate::Data;
use crate::layout::range_of;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_blocks::read::Manner;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;

/// Blocks of one piece that are on their way.
const BLOCKS_MAX: usize = 4;

impl<M: MetaApi> Data<M> {
    /// Takes one piece of any size, or several that fill at most a block together. They become one slice.
    ///
    /// # Errors
    /// `Damaged`: an object has changed. Or a store or the cluster failed. The files are as they were.
    pub async fn copy_in(&self, pieces: Vec<pb::FilePiece>) -> Result<(), ClientError> {
        let [pb::FilePiece { key: Some(key), slice: Some(slice) }] = &pieces[..] else {
            return self.rewrite(pieces).await;
        };
        self.reach_sources(key.ino, std::slice::from_ref(slice)).await?;
        let (slice_id, range, block_bytes) =
            (self.slice_id(self.meta.session()), range_of(slice), self.config.block_bytes);
        let copy = async |(index, start): (u32, u64)| {
            let plan = self.plan_of(start..range.end.min(start + u64::from(block_bytes)), vec![slice.clone()])?;
            let block = self.gather(plan, Manner::Whole).await?.concat();
            self.put_packed(slice_id, index, Bytes::from(block)).await
        };
        let starts = (0..).zip(range.clone().step_by(block_bytes as usize));
        let block_crc32c = stream::iter(starts).map(copy).buffered(BLOCKS_MAX).try_collect().await?;
        self.exchange(pieces, slice_id, block_crc32c).await
    }
}
