//! Checks the objects of a volume against its metadata: every block of every slice exists with the right length and,
//! with `--deep`, the right checksum. The blocks that files need are sorted on the disk, and merged with the listing.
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

use super::mend::Mender;
use super::unreadable::Unreadable;
use super::wrong::{Wrong, flaw_of};
use crate::spill::{Sortable, Spill, halves, joined};
use crate::transfer::stale::{ImportCheck, Staleness};
use crate::volume::inspection::Inspection;
use crate::volume::objects::listing::{Listing, REQUESTS_MAX};
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::keys::{BlockName, slice_blocks};
use holdfast_blocks::object::{ObjectError, rates::Rate};
use holdfast_blocks::{BlockError, Bucket, Flaw};
use holdfast_common::error::ClientError;
use holdfast_meta::own_creds;
use holdfast_proto::checks::PARTS;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::{pb, slice_id};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// Ranges of files that a report names. A lost bucket damages all files.
const NAMED_MAX: u64 = 100_000;
/// A smaller object counts as so many bytes in the rate of a scrub, which thus bounds requests too.
pub(super) const OBJECT_BYTES_MIN: u32 = 128 << 10;
const STAGED_PAUSE: Duration = Duration::from_secs(2);

/// Which blocks are checked, and how.
#[derive(Clone, Copy, Default)]
pub(crate) struct Scope<'a> {
    pub deep: bool,
    /// A deep check cannot decrypt, and checks only the header and the size of each object that it reads.
    pub without_key: bool,
    /// Only the blocks in this part of a scrub.
    pub part: Option<u32>,
    /// Only a scrub has one. It needs no listing, and leaves imported objects to fsck.
    pub scrub_rate: Option<&'a Rate>,
    /// How long the check waits in all for blocks that their writers have not uploaded yet.
    pub staged_max: Duration,
    /// The bucket to check, if it is not the volume's own.
    pub replica: Option<&'a Bucket>,
    /// The copier of that replica has not caught up, so a missing block is no damage.
    pub may_lag: bool,
    pub mender: Option<&'a Mender>,
}

impl Scope<'_> {
    pub(crate) fn is_scrub(&self) -> bool {
        self.scrub_rate.is_some()
    }

    /// An object stays in its part, whichever files show it. The factor spreads ids that follow each other.
    pub(super) fn has(&self, slice_id: u64) -> bool {
        self.part.is_none_or(|part| (slice_id.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32 % PARTS == part)
    }
}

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

/// Counts the damage that a report does not name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Untold {
    pub objects: u64,
    /// Ranges of files, also of the last object that is named.
    pub ranges: u64,
}

impl Untold {
    pub(super) fn add(&mut self, more: Untold) {
        self.objects += more.objects;
        self.ranges += more.ranges;
    }
}

/// The first damages, and a count of the others.
#[derive(Default)]
pub(super) struct Findings {
    pub damages: Damages,
    pub untold: Untold,
    /// Those of `damages` that are imported objects, and have changed or are gone.
    pub outdated_imports: BTreeSet<String>,
    named_count: u64,
    last_untold: String,
}

impl Findings {
    fn add(
        &mut self,
        object: &str,
        why: &str,
        remedy: Option<&'static str>,
        ino: u64,
        range: Option<RangeInclusive<u64>>,
    ) {
        if self.named_count < NAMED_MAX {
            self.named_count += 1;
            let damage = self.damages.entry(object.to_owned()).or_default();
            (damage.why, damage.remedy) = (why.to_owned(), remedy);
            return damage.shown.entry(ino).or_default().push(range);
        }
        self.untold.ranges += 1;
        if self.last_untold != object && !self.damages.contains_key(object) {
            self.untold.objects += 1;
            self.last_untold = object.to_owned();
        }
    }
}

/// Where a piece is in its file and in its slice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    ino: u64,
    offset: u64,
    slice_offset: u32,
    len: u32,
}

impl Place {
    fn of(found: &pb::FilePiece, slice: &pb::Piece) -> Place {
        let key = found.key.unwrap_or_default();
        let offset = u64::from(key.chunk) * u64::from(CHUNK_BYTES) + u64::from(slice.chunk_offset);
        Place { ino: key.ino, offset, slice_offset: slice.slice_offset, len: slice.len }
    }

    /// Which bytes of the file are in the block.
    fn shown(self, block: BlockName, block_bytes: u32) -> Option<RangeInclusive<u64>> {
        let block_start = u64::from(block.index) * u64::from(block_bytes);
        let (start, end) = (u64::from(self.slice_offset), u64::from(self.slice_offset) + u64::from(self.len));
        let (from, to) = (start.max(block_start), end.min(block_start + u64::from(block.len)));
        (from < to).then(|| self.offset + from - start..=self.offset + to - start - 1)
    }
}

/// A block, and a piece of its slice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Need {
    block: BlockName,
    place: Place,
    /// A piece has only the checksums of the blocks that it shows. Blocks of JuiceFS have none.
    crc32c: Option<u32>,
}

impl Sortable for Need {
    fn write(&self, out: &mut Vec<u8>) {
        let Need { block, place, crc32c } = *self;
        let (in_slice, sum) = (joined(place.slice_offset, place.len), crc32c.map_or(u64::MAX, u64::from));
        [block.slice_id, joined(block.index, block.len), place.ino, place.offset, in_slice, sum].write(out);
    }

    fn read(bytes: &mut &[u8]) -> Option<Need> {
        let [slice_id, block, ino, offset, in_slice, sum] = Sortable::read(bytes)?;
        let ((index, block_len), (slice_offset, len)) = (halves(block), halves(in_slice));
        let block = BlockName { slice_id, index, len: block_len };
        Some(Need { block, place: Place { ino, offset, slice_offset, len }, crc32c: sum.try_into().ok() })
    }
}

pub(super) struct ObjectCheck<'a> {
    volume: &'a Inspection<'a>,
    listing: Listing,
    pub scope: Scope<'a>,
    /// All blocks to check were committed before this.
    scanned: Instant,
    /// The listing does not show all archived objects, as with the tiers of S3 Intelligent-Tiering.
    hides_archives: bool,
    /// The last block that was counted, and the last one that was found good. Several files may share one.
    seen: Option<BlockName>,
    good: Option<BlockName>,
    imports: ImportCheck,
    unreadable: Unreadable,
    pub looked: Looked,
    pub found: Findings,
}

/// One block to check, and the pieces of files that need it.
struct Job {
    places: Vec<Place>,
    block: BlockName,
    /// None for a block of JuiceFS, which has no checksum.
    crc32c: Option<u32>,
    /// It has the right length, so the only doubt is whether it can be read.
    is_listed: bool,
}

impl<'a> ObjectCheck<'a> {
    pub fn new(volume: &'a Inspection<'a>, listing: Listing, scope: Scope<'a>) -> ObjectCheck<'a> {
        let (imports, (looked, found)) = (ImportCheck::new(scope.deep), Default::default());
        ObjectCheck {
            volume,
            listing,
            scope,
            scanned: Instant::now(),
            hides_archives: false,
            seen: None,
            good: None,
            imports,
            unreadable: Unreadable::default(),
            looked,
            found,
        }
    }

    /// # Errors
    /// The store or the cluster does not answer, or the sort fails.
    pub async fn run(&mut self) -> Result<(), ClientError> {
        let needs = self.scan().await?;
        self.check(needs).await
    }

    pub async fn scan(&mut self) -> Result<Spill<Need>, ClientError> {
        let (volume, mut needs) = (self.volume, Spill::default());
        volume.each_page(async |page| self.note_page(&page, &mut needs).await).await?;
        self.scanned = Instant::now();
        Ok(needs)
    }

    pub async fn check(&mut self, needs: Spill<Need>) -> Result<(), ClientError> {
        let progress = self.volume.operator.stage("checking objects", Some(needs.count()));
        let mut needs = needs.sorted()?;
        while let Some(page) = needs.page().await? {
            self.check_page(&page).await?;
            progress.advance(page.len() as u64);
        }
        Ok(())
    }

    fn bucket(&self) -> &Bucket {
        self.scope.replica.unwrap_or(&self.volume.bucket)
    }

    /// Checks the imported pieces, and notes the blocks of the others.
    async fn note_page(&mut self, page: &[pb::FilePiece], needs: &mut Spill<Need>) -> Result<(), ClientError> {
        if !self.scope.is_scrub() && self.scope.replica.is_none() {
            self.check_imported(page).await?;
        }
        for found in page {
            let Some(slice) = found.slice.as_ref().filter(|slice| slice.slice_id != 0) else { continue };
            self.looked.slices_count += 1;
            if slice.origin.is_some() || !self.scope.has(slice.slice_id) {
                continue;
            }
            let (place, block_bytes) = (Place::of(found, slice), self.volume.block_bytes);
            for block in slice_blocks(slice.slice_id, slice.slice_len, block_bytes) {
                needs.push(Need { block, place, crc32c: slice.checksum(block.index, block_bytes) })?;
            }
        }
        Ok(())
    }

    async fn check_imported(&mut self, page: &[pb::FilePiece]) -> Result<(), ClientError> {
        for stale in self.imports.check(&self.volume.meta, page, &mut self.looked.objects_count).await? {
            let Some(slice) = &stale.piece.slice else { continue };
            let place = Place::of(stale.piece, slice);
            if self.is_needed(place, slice.slice_id).await? {
                let range = place.offset..=place.offset + u64::from(place.len.max(1)) - 1;
                self.found.add(&stale.object, &stale.why, Some(stale.kind.remedy()), place.ino, Some(range));
                if stale.kind == Staleness::Outdated && self.found.damages.contains_key(&stale.object) {
                    self.found.outdated_imports.insert(stale.object);
                }
            }
        }
        Ok(())
    }

    async fn check_page(&mut self, page: &[Need]) -> Result<(), ClientError> {
        let mut jobs: Vec<Job> = Vec::new();
        self.sample(page).await;
        for &Need { block, place, crc32c } in page {
            self.looked.objects_count += u64::from(self.seen.replace(block) != Some(block));
            let listed = self.listing.find(block).await?;
            if listed.is_none() && self.scope.may_lag {
                continue;
            }
            let needs_look = match self.scope.deep {
                true => crc32c.is_some() || slice_id::is_foreign(block.slice_id),
                // Some stores can read a class that others archive.
                false => listed.is_none_or(|listed| listed.is_archived || self.hides_archives),
            };
            match jobs.last_mut() {
                _ if !needs_look || self.good == Some(block) => {}
                Some(job) if job.block == block => job.places.push(place),
                _ => jobs.push(Job { places: vec![place], block, crc32c, is_listed: listed.is_some() }),
            }
        }
        let this = &*self;
        let looks = futures::stream::iter(jobs).map(|mut job| async move {
            let wrong = this.look(&mut job).await?;
            Ok::<_, ClientError>((job, wrong))
        });
        let mut seen: Vec<(Job, Option<Wrong>)> = looks.buffer_unordered(REQUESTS_MAX).try_collect().await?;
        seen.sort_by_key(|(job, _)| job.block);
        for (Job { places, block, .. }, wrong) in seen {
            self.looked.read_bytes += if self.scope.deep { block.len.into() } else { 0 };
            let Some(wrong) = wrong else {
                self.good = Some(block);
                continue;
            };
            let why = wrong.why();
            let remedy = wrong.remedy();
            for place in places {
                self.found.add(&block.key(), &why, remedy, place.ino, place.shown(block, self.volume.block_bytes));
            }
        }
        Ok(())
    }

    /// Reads a byte of one block. The reply shows what no listing does: a lifecycle rule, or a hidden archive. Both
    /// take old and large objects first. Any other failure is left to the check itself.
    async fn sample(&mut self, page: &[Need]) {
        let oldest_of_largest = page.iter().rev().map(|need| need.block).max_by_key(|block| block.len);
        if let Some(block) = oldest_of_largest.filter(|_| !self.scope.deep) {
            self.hides_archives |= self.peek(block).await == Ok(Some(Wrong::Archived));
        }
    }

    /// What is wrong with a block. None if it is good. Leaves only the pieces that still need a damaged block.
    async fn look(&self, job: &mut Job) -> Result<Option<Wrong>, ClientError> {
        loop {
            let wrong = self.look_once(job).await?;
            if let (Some(wrong @ (Wrong::Flawed(_) | Wrong::Unreadable(_))), Some(mender)) = (&wrong, self.scope.mender)
                && !job.places.is_empty()
                && mender.mend(job.block, job.crc32c, &wrong.why()).await?
            {
                self.unreadable.count(false)?;
                return Ok(None);
            }
            self.unreadable.count(matches!(wrong, Some(Wrong::Unreadable(_))))?;
            let may_come = wrong == Some(Wrong::Flawed(Flaw::NotUploaded)) && !job.places.is_empty();
            if !may_come || self.scanned.elapsed() >= self.scope.staged_max {
                return Ok(wrong);
            }
            tokio::time::sleep(STAGED_PAUSE).await;
        }
    }

    async fn look_once(&self, job: &mut Job) -> Result<Option<Wrong>, ClientError> {
        let wrong = match self.request(job).await {
            Ok(wrong) => wrong,
            Err(error) => match Unreadable::confirm(self.bucket(), job.block, error).await? {
                Some(error) => Some(Wrong::Unreadable(error)),
                None => self.request(job).await?,
            },
        };
        if wrong.is_some() {
            for place in std::mem::take(&mut job.places) {
                job.places.extend(self.is_needed(place, job.block.slice_id).await?.then_some(place));
            }
        }
        Ok(wrong)
    }

    async fn request(&self, job: &Job) -> Result<Option<Wrong>, ObjectError> {
        match self.scope.deep {
            true => self.read(job).await,
            false if job.is_listed => self.peek(job.block).await,
            false => self.head(job.block).await,
        }
    }

    async fn head(&self, block: BlockName) -> Result<Option<Wrong>, ObjectError> {
        flaw_of(self.bucket().size(block).await.map(|size| Flaw::check_size(block, size)))
    }

    /// Reads one byte, which needs no key.
    async fn peek(&self, block: BlockName) -> Result<Option<Wrong>, ObjectError> {
        let bucket = self.bucket();
        let read = bucket.objects().get_range(&bucket.key(block), 0..1).await;
        flaw_of(read.map(|_| Ok(())).map_err(|error| BlockError::of(block, error)))
    }

    /// Reads a damaged block twice: the damage may have happened on the way, while the object itself is good.
    async fn read(&self, job: &Job) -> Result<Option<Wrong>, ObjectError> {
        match self.read_once(job).await? {
            Some(_) => self.read_once(job).await,
            None => Ok(None),
        }
    }

    async fn read_once(&self, job: &Job) -> Result<Option<Wrong>, ObjectError> {
        if let Some(rate) = self.scope.scrub_rate {
            rate.wait(job.block.len.max(OBJECT_BYTES_MIN).into()).await;
        }
        if self.scope.without_key {
            return flaw_of(self.bucket().get_stored(job.block, job.crc32c).await.map(|_| Ok(())));
        }
        let read = self.bucket().get(job.block).await;
        flaw_of(read.map(|object| Flaw::check(job.block, job.crc32c, &object).map(drop)))
    }

    /// Whether the file still has the slice in the same place.
    async fn is_needed(&self, place: Place, slice_id: u64) -> Result<bool, ClientError> {
        let Place { ino, offset, len, .. } = place;
        let ask = pb::ReadSlicesQuery { ino, from: offset, to: offset + u64::from(len), ..Default::default() };
        match self.volume.meta.query(&own_creds(), ask).await {
            Ok(answer) => Ok(answer.reply.slices.iter().any(|slice| slice.slice_id == slice_id)),
            Err(ClientError::Refused(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }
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
            let place = Place::of(&pb::FilePiece { key: Some(key), slice: None }, &slice);
            place.shown(BlockName { slice_id: 7, index, len }, 100)
        };
        let at = u64::from(CHUNK_BYTES) + 1000;
        assert_eq!(shown_of(0, 100), Some(at..=at + 49));
        assert_eq!(shown_of(1, 100), Some(at + 50..=at + 99));
        assert_eq!(shown_of(2, 50), None);
    }

    #[test]
    fn damage_beyond_the_bound_is_counted_and_not_kept() {
        let mut found = Findings { named_count: NAMED_MAX - 1, ..Findings::default() };
        for (ino, object) in (1..).zip(["a", "a", "b", "b", "c"]) {
            found.add(object, "it is missing", None, ino, None);
        }
        assert_eq!((found.damages.len(), found.damages["a"].shown.len()), (1, 1));
        assert_eq!(found.untold, Untold { objects: 2, ranges: 4 });
    }
}
