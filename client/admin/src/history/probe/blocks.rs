//! The step of a probe that reads blocks which files use: of old, middle and new files. The choice is not random, so a
//! finding stays until its cause has gone.

use super::{Outcome, Probe};
use crate::volume::objects::listing::bucket_of;
use crate::volume::tree::Tree;
use holdfast_blocks::keys::{BlockName, slice_blocks};
use holdfast_blocks::{BlockError, Bucket, Flaw};
use holdfast_common::error::ClientError;
use holdfast_meta::{MetaClient, own_creds};
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::{FsErrno, pb};
use std::collections::BTreeMap;
use std::time::Duration;

const PAGE_PIECES: u32 = 1024;
/// Bounds the search among pieces that are inline or imported.
const PAGES_MAX: usize = 32;
/// A mount reports its staged data once a second.
const REPORT_PAUSE: Duration = Duration::from_secs(3);

/// A block, and the range of a file that shows it.
struct Sample {
    block: BlockName,
    crc32c: Option<u32>,
    range: pb::ReadSlicesQuery,
}

impl Sample {
    /// None: the piece has no object in the volume's bucket.
    fn of(found: &pb::FilePiece, block_bytes: u32) -> Option<Sample> {
        let key = found.key?;
        let piece = found.slice.as_ref().filter(|piece| piece.slice_id != 0 && piece.origin.is_none())?;
        let index = piece.slice_offset / block_bytes;
        let block = slice_blocks(piece.slice_id, piece.slice_len, block_bytes).nth(index as usize)?;
        let from = u64::from(key.chunk) * u64::from(CHUNK_BYTES) + u64::from(piece.chunk_offset);
        let range = pb::ReadSlicesQuery { ino: key.ino, from, to: from + 1, ..Default::default() };
        Some(Sample { block, crc32c: piece.checksum(index, block_bytes), range })
    }

    async fn is_used(&self, session: &MetaClient) -> Result<bool, ClientError> {
        match session.query(&own_creds(), self.range).await {
            Ok(answer) => Ok(answer.reply.slices.iter().any(|piece| piece.slice_id == self.block.slice_id)),
            Err(ClientError::Refused(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

async fn scan(session: &MetaClient, after: pb::PieceKey, count_max: u32) -> Result<pb::ScanSlicesReply, ClientError> {
    let query = pb::ScanSlicesQuery { after: Some(after), count_max, ..Default::default() };
    Ok(session.query(&own_creds(), query).await?.reply)
}

fn start_of(ino: u64) -> pb::PieceKey {
    pb::PieceKey { ino, ..Default::default() }
}

/// The highest inode that has data, by an exponential and then a binary search.
async fn last_file(session: &MetaClient) -> Result<u64, ClientError> {
    let mut found = 0;
    let mut beyond = u64::MAX;
    while found < beyond - 1 {
        let tried = found.midpoint(beyond).min(found.saturating_mul(4).max(1));
        match scan(session, start_of(tried), 1).await?.slices.first().and_then(|piece| piece.key) {
            Some(key) => found = key.ino.max(tried),
            None => beyond = tried,
        }
    }
    Ok(found)
}

/// None: the search has reached its bound without a block.
async fn choose(session: &MetaClient, block_bytes: u32) -> Result<Option<Vec<Sample>>, ClientError> {
    let last = last_file(session).await?;
    let mut samples = BTreeMap::new();
    for ino in [0, last / 2, last] {
        let mut after = start_of(ino);
        for _ in 0..PAGES_MAX {
            let page = scan(session, after, PAGE_PIECES).await?;
            if let Some(sample) = page.slices.iter().find_map(|piece| Sample::of(piece, block_bytes)) {
                samples.insert(sample.block, sample);
                break;
            }
            match page.slices.last().and_then(|piece| piece.key).filter(|_| !page.is_end) {
                Some(key) => after = key,
                None if ino == 0 => return Ok(Some(Vec::new())),
                None => break,
            }
        }
    }
    Ok((!samples.is_empty()).then(|| samples.into_values().collect()))
}

impl Probe<'_> {
    pub(super) async fn read_blocks(&self) -> Result<Outcome, ClientError> {
        // A session keeps `destroy` out, so an empty volume gets none.
        if self.status().await?.used_bytes == 0 {
            return Ok(Outcome::Passed);
        }
        let bucket = bucket_of(&self.settings)?;
        let tree = Tree::open(self.config.clone(), &self.settings.name, "probe").await?;
        let outcome = self.read_samples(&tree.meta, &bucket).await;
        tree.close().await;
        match outcome {
            Err(ClientError::Refused(FsErrno::Access)) => {
                Ok(Outcome::NotChecked("that needs a grant for the whole volume".to_owned()))
            }
            outcome => outcome,
        }
    }

    async fn read_samples(&self, session: &MetaClient, bucket: &Bucket) -> Result<Outcome, ClientError> {
        let Some(samples) = choose(session, self.settings.block_size.max(1)).await? else {
            return Ok(Outcome::NotChecked("the sampled files have only inline or imported data".to_owned()));
        };
        let mut outcome = Outcome::Passed;
        for sample in &samples {
            match self.read_sample(session, bucket, sample).await? {
                Outcome::Passed => {}
                failed @ Outcome::Failed(_) => return Ok(failed),
                gap => outcome = gap,
            }
        }
        Ok(outcome)
    }

    async fn read_sample(
        &self,
        session: &MetaClient,
        bucket: &Bucket,
        sample: &Sample,
    ) -> Result<Outcome, ClientError> {
        let mut read = bucket.get_stored(sample.block, sample.crc32c).await;
        if let Err(BlockError::Flawed(_, flaw)) = &read {
            if *flaw == Flaw::NotUploaded && self.has_staged_data().await? {
                return Ok(Outcome::NotChecked("a sampled block is still on the disk of its writer".to_owned()));
            }
            // The block may have arrived meanwhile, or was damaged only on its way.
            read = bucket.get_stored(sample.block, sample.crc32c).await;
        }
        match read {
            Ok(_) if bucket.cipher().is_err() => {
                Ok(Outcome::NotChecked("the sampled blocks exist, but this machine lacks their key".to_owned()))
            }
            Err(BlockError::Flawed(block, flaw)) if sample.is_used(session).await? => {
                Ok(Outcome::Failed(format!("object {}: {flaw}", block.key())))
            }
            Ok(_) | Err(BlockError::Flawed(..)) => Ok(Outcome::Passed),
            Err(BlockError::Store(error)) => Err(error.into()),
        }
    }

    async fn has_staged_data(&self) -> Result<bool, ClientError> {
        tokio::time::sleep(REPORT_PAUSE).await;
        let query = pb::VolumeQuery { name: self.settings.name.clone(), without_sessions: false };
        Ok(self.meta.query_unbound(query).await?.reply.unsaved.iter().any(|data| data.staged_bytes > 0))
    }
}
