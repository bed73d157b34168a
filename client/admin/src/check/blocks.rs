//! Checks the objects of a volume against its metadata: every block of every slice exists with the right length and,
//! with `--deep`, the right checksum.
//!
//! Clients write meanwhile, so the list of objects, the pages of slices and the objects themselves are of different
//! moments:
//! - A block that was put later is not in the list. So the check asks the store for it by name.
//! - A block is gone if its slice was dropped meanwhile. So the check then asks the metadata for the slice again.
//!
//! An object is put before a file names its slice, and is deleted only when nothing names the slice any more. A dropped
//! slice never comes back to its old place in a file. So a block is missing if the store does not have it, and the
//! metadata still names it afterwards. Slices that are copied to a part that was already checked are left to the next
//! fsck.

use super::imported::ImportCheck;
use crate::inspection::Inspection;
use crate::objects::listing::{Listing, REQUESTS_MAX};
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::keys::{BlockName, slice_blocks};
use holdfast_blocks::{BlockError, Flaw};
use holdfast_common::error::ClientError;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::{pb, slice_id};
use std::collections::{BTreeMap, HashSet};
use std::ops::RangeInclusive;

/// Counts what was checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Looked {
    pub slices_count: u64,
    pub objects_count: u64,
    /// Bytes whose checksums were compared.
    pub read_bytes: u64,
}

/// Why an object is damaged, and the files that need it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Damage {
    pub why: String,
    /// None for an object of the volume's own.
    pub remedy: Option<&'static str>,
    /// Ranges of bytes, by inode. None: the file has the slice, but does not show this part of it.
    pub shown: BTreeMap<u64, Vec<Option<RangeInclusive<u64>>>>,
}

/// By object.
pub type Damages = BTreeMap<String, Damage>;

pub(super) struct ObjectCheck<'a> {
    volume: &'a Inspection<'a>,
    listing: Listing,
    deep: bool,
    /// Blocks that files have. Several files may share one.
    seen: HashSet<BlockName>,
    /// Blocks that were read and are good.
    good: HashSet<BlockName>,
    imports: ImportCheck,
    pub looked: Looked,
    pub damages: Damages,
}

/// One block to check, and the pieces of files that need it.
struct Job {
    slices: Vec<pb::FilePiece>,
    block: BlockName,
    /// None for a block of JuiceFS, which has no checksum.
    crc32c: Option<u32>,
}

impl<'a> ObjectCheck<'a> {
    pub fn new(volume: &'a Inspection<'a>, listing: Listing, deep: bool) -> ObjectCheck<'a> {
        let (looked, damages) = (Looked::default(), Damages::new());
        let (seen, good) = (HashSet::new(), HashSet::new());
        ObjectCheck { volume, listing, deep, seen, good, imports: ImportCheck::default(), looked, damages }
    }

    /// # Errors
    /// The store or the cluster does not answer.
    pub async fn run(&mut self) -> Result<(), ClientError> {
        let progress = self.volume.operator.stage("checking objects", Some(self.listing.blocks.len() as u64));
        let volume = self.volume;
        let done = volume
            .each_page(async |page| {
                let before = self.looked.objects_count;
                self.check_page(page).await?;
                progress.advance(self.looked.objects_count - before);
                Ok(())
            })
            .await;
        drop(progress);
        done
    }

    async fn check_page(&mut self, page: Vec<pb::FilePiece>) -> Result<(), ClientError> {
        let mut jobs: BTreeMap<BlockName, Job> = BTreeMap::new();
        self.check_imported(&page).await?;
        for found in page {
            let Some(slice) = found.slice.as_ref().filter(|slice| slice.slice_id != 0) else { continue };
            self.looked.slices_count += 1;
            if slice.origin.is_some() {
                continue;
            }
            for name in slice_blocks(slice.slice_id, slice.slice_len, self.volume.block_bytes) {
                self.looked.objects_count += u64::from(self.seen.insert(name));
                // A piece has only the checksums of the blocks that it shows. Other pieces have the others.
                let crc32c = slice.checksum(name.index, self.volume.block_bytes);
                let can_read = crc32c.is_some() || slice_id::is_foreign(slice.slice_id);
                let needs_look = match self.deep {
                    true => can_read && !self.good.contains(&name),
                    false => !self.listing.has(name),
                };
                if needs_look {
                    let job = jobs.entry(name).or_insert_with(|| Job { slices: Vec::new(), block: name, crc32c });
                    job.slices.push(found.clone());
                }
            }
        }
        let this = &*self;
        let looks = futures::stream::iter(jobs.into_values()).map(|mut job| async move {
            let wrong = this.look(&mut job).await?;
            Ok::<_, ClientError>((job, wrong))
        });
        let seen: Vec<(Job, Option<String>)> = looks.buffer_unordered(REQUESTS_MAX).try_collect().await?;
        self.take(seen);
        Ok(())
    }

    async fn check_imported(&mut self, page: &[pb::FilePiece]) -> Result<(), ClientError> {
        for stale in self.imports.check(self.volume, page, &mut self.looked.objects_count).await? {
            let (ino, slice) = (stale.piece.key.unwrap_or_default().ino, stale.piece.slice.clone().unwrap_or_default());
            if self.is_needed(stale.piece, slice.slice_id).await? {
                let damage = self.damages.entry(stale.object).or_default();
                (damage.why, damage.remedy) = (stale.why, Some(stale.remedy));
                let start = u64::from(slice.chunk) * u64::from(CHUNK_BYTES) + u64::from(slice.chunk_offset);
                damage.shown.entry(ino).or_default().push(Some(start..=start + u64::from(slice.len.max(1)) - 1));
            }
        }
        Ok(())
    }

    fn take(&mut self, seen: Vec<(Job, Option<String>)>) {
        for (job, why) in seen {
            if self.deep {
                self.looked.read_bytes += u64::from(job.block.len);
                if why.is_none() {
                    self.good.insert(job.block);
                }
            }
            if let Some(why) = why {
                let damage = self.damages.entry(job.block.key()).or_default();
                damage.why = why;
                for slice in &job.slices {
                    let (ino, shown) = shown(slice, job.block, self.volume.block_bytes);
                    damage.shown.entry(ino).or_default().push(shown);
                }
            }
        }
    }

    /// What is wrong with a block. None if the block is good, or is no longer needed. Leaves only the pieces that need
    /// it.
    async fn look(&self, job: &mut Job) -> Result<Option<String>, ClientError> {
        let wrong = match self.deep {
            true => self.read(job).await?,
            false => self.head(job.block).await?,
        };
        let Some(wrong) = wrong else { return Ok(None) };
        let mut needed = Vec::new();
        for slice in std::mem::take(&mut job.slices) {
            if self.is_needed(&slice, job.block.slice_id).await? {
                needed.push(slice);
            }
        }
        job.slices = needed;
        Ok((!job.slices.is_empty()).then_some(wrong))
    }

    async fn head(&self, block: BlockName) -> Result<Option<String>, ClientError> {
        flaw_of(self.volume.bucket.size(block).await.map(|size| Flaw::check_size(block, size)))
    }

    /// Reads a damaged block twice: the damage may have happened on the way, while the object itself is good.
    async fn read(&self, job: &Job) -> Result<Option<String>, ClientError> {
        match self.read_once(job).await? {
            Some(_) => self.read_once(job).await,
            None => Ok(None),
        }
    }

    async fn read_once(&self, job: &Job) -> Result<Option<String>, ClientError> {
        let read = self.volume.bucket.get(job.block).await;
        flaw_of(read.map(|object| Flaw::check(job.block, job.crc32c, &object).map(drop)))
    }

    /// Whether the file still has the slice in the same place.
    async fn is_needed(&self, found: &pb::FilePiece, slice_id: u64) -> Result<bool, ClientError> {
        let key = found.key.unwrap_or_default();
        let slice = found.slice.as_ref().map_or((0, 0), |slice| (slice.chunk_offset, slice.len));
        let from = u64::from(key.chunk) * u64::from(CHUNK_BYTES) + u64::from(slice.0);
        let ask = pb::ReadSlicesQuery { ino: key.ino, from, to: from + u64::from(slice.1), ..Default::default() };
        match self.volume.meta.query(&own_creds(), ask).await {
            Ok(answer) => Ok(answer.reply.slices.iter().any(|slice| slice.slice_id == slice_id)),
            Err(ClientError::Refused(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// What a look at a block has found, in words. None: it is sound.
fn flaw_of(looked: Result<Result<(), Flaw>, BlockError>) -> Result<Option<String>, ClientError> {
    match looked {
        Ok(Ok(())) => Ok(None),
        Ok(Err(flaw)) | Err(BlockError::Flawed(_, flaw)) => Ok(Some(flaw.to_string())),
        Err(BlockError::Store(error)) => Err(error.into()),
    }
}

/// Which bytes of the file are in the block.
fn shown(found: &pb::FilePiece, block: BlockName, block_bytes: u32) -> (u64, Option<RangeInclusive<u64>>) {
    let (key, slice) = (found.key.unwrap_or_default(), found.slice.clone().unwrap_or_default());
    let block_start = u64::from(block.index) * u64::from(block_bytes);
    let (start, end) = (u64::from(slice.slice_offset), u64::from(slice.slice_offset) + u64::from(slice.len));
    let (from, to) = (start.max(block_start), end.min(block_start + u64::from(block.len)));
    let at = u64::from(key.chunk) * u64::from(CHUNK_BYTES) + u64::from(slice.chunk_offset);
    (key.ino, (from < to).then(|| at + from - start..=at + to - start - 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_file_that_a_block_has_are_those_that_the_piece_shows() {
        let shown_of = |index, len| {
            let key = pb::PieceKey { ino: 3, chunk: 1, order: 9 };
            let slice =
                pb::Piece { chunk_offset: 1000, len: 100, slice_offset: 50, slice_len: 250, ..Default::default() };
            let slice = pb::FilePiece { key: Some(key), slice: Some(slice) };
            let block = BlockName { slice_id: 7, index, len };
            shown(&slice, block, 100).1
        };
        let at = u64::from(CHUNK_BYTES) + 1000;
        assert_eq!(shown_of(0, 100), Some(at..=at + 49));
        assert_eq!(shown_of(1, 100), Some(at + 50..=at + 99));
        assert_eq!(shown_of(2, 50), None);
    }
}
