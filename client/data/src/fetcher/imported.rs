//! What a reader of imported pieces needs beside them: how to reach their sources. The cluster is asked once for each
//! source, and again after the source has failed, so new credentials need no new mount.

use super::Fetcher;
use crate::read_plan::Span;
use holdfast_blocks::group::Shown;
use holdfast_blocks::read::Manner;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::own_creds;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::{FsErrno, pb};
use std::collections::HashSet;
use std::ops::Range;

/// With what a read of imported blocks has begun.
pub(crate) struct Attempt {
    plan: Vec<Span>,
    renewals: u64,
}

impl Attempt {
    pub fn range(&self) -> Option<Range<u64>> {
        Some(self.plan.first()?.range.start..self.plan.last()?.range.end)
    }
}

impl Fetcher {
    /// Learns how to reach the sources of these pieces of a file.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn reach_sources(&self, ino: Ino, pieces: &[pb::Piece]) -> Result<(), ClientError> {
        let (imports, mut asked) = (&self.blocks.store.imports, HashSet::new());
        for piece in pieces {
            let Some(source) = piece.origin.as_ref().map(|origin| origin.source) else { continue };
            if imports.wants(source) && asked.insert(source) {
                match self
                    .meta
                    .query(&own_creds(), pb::SourceQuery { source, ino: ino.get(), chunk: piece.chunk })
                    .await
                {
                    Ok(answer) => imports.reach(source, answer.reply),
                    // The piece is gone by now. A read of it fails, and asks for the newest ones.
                    Err(ClientError::Refused(FsErrno::NoEnt | FsErrno::Access)) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    /// Learns where an imported slice is, from the file that shows it.
    ///
    /// # Errors
    /// The file is gone, or the cluster does not answer.
    pub async fn learn_origin(&self, slice_id: u64, Shown { ino, chunk }: Shown) -> Result<(), ClientError> {
        let (imports, from) = (&self.blocks.store.imports, u64::from(chunk) * u64::from(CHUNK_BYTES));
        if !imports.reaches(slice_id) {
            let to = from + u64::from(CHUNK_BYTES);
            let ask = pb::ReadSlicesQuery { ino, from, to, ahead: to + super::AHEAD_BYTES };
            let pieces = self.meta.query(&own_creds(), ask).await?.reply.slices;
            self.reach_sources(Ino::new(ino), &pieces).await?;
            imports.note(&pieces, self.config.block_bytes);
        }
        Ok(())
    }

    /// The URL of a source that was reached.
    pub fn source_url(&self, source: u64) -> Option<String> {
        self.blocks.store.imports.url(source)
    }

    /// None: the plan has no imported block.
    pub(crate) fn imported_attempt(&self, plan: &[Span]) -> Option<Attempt> {
        let imports = &self.blocks.store.imports;
        let mut blocks = plan.iter().filter_map(|span| span.in_block(Manner::Whole));
        let is_imported = blocks.any(|(block, ..)| block.crc32c.is_none() && imports.has(block.id.slice_id));
        is_imported.then(|| Attempt { plan: plan.to_vec(), renewals: imports.renewals() })
    }

    /// Whether a read of this plan would go elsewhere than that attempt, or with other credentials.
    pub(crate) fn differs(&self, attempt: &Attempt, plan: &[Span]) -> bool {
        plan != attempt.plan || self.blocks.store.imports.renewals() != attempt.renewals
    }
}
