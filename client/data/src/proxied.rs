//! What a proxy needs of the data path (docs/internals/tokens.md).

use super::Data;
use super::compact::schedule::Change;
use bytes::Bytes;
use holdfast_blocks::read::Manner;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;
use std::ops::Range;
use std::time::Instant;

/// Says whether so many bytes of a file may be written again now.
pub type CompactionLimit = Box<dyn Fn(u64, u64) -> bool + Send + Sync>;

impl<M: MetaApi> Data<M> {
    /// The verified bytes that these pieces of a file show in a range.
    ///
    /// # Errors
    /// `Damaged`: a block is gone. Others: the store or the cluster has failed.
    pub async fn read_pieces(
        &self,
        ino: u64,
        pieces: Vec<pb::Piece>,
        range: Range<u64>,
    ) -> Result<Vec<Bytes>, ClientError> {
        self.reach_sources(ino, &pieces).await?;
        self.gather(self.plan_of(range, pieces)?, Manner::Sparing).await
    }

    /// Counts the commit of a client that cannot compact, and compacts the file after many.
    pub fn compact_for_other(&self, ino: u64, slices: u32) {
        self.start_flusher();
        // The size of the file is unknown, and so are the bytes that the commit has hidden.
        let change = Change { slices, hidden_bytes: 0, size_before: u64::MAX };
        let effort = self.schedule.lock().changed(ino, change, None, Instant::now());
        self.compact_in_background(ino, effort);
    }

    /// Call it once, before the first compaction.
    pub fn limit_compaction(&self, limit: CompactionLimit) {
        self.compaction_limit.get_or_init(|| limit);
    }
}
