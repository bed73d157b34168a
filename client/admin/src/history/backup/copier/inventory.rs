//! Compares the objects of a replica with a state of the volume. All lists are sorted on the disk.
//!
//! The replica is listed before the state is read. So a listed block that the state lacks is older, and no later
//! change can name it. Each backup stores these blocks, with the first backup since which no state has needed them.

use crate::Operator;
use crate::history::backup::needs::{self, NeededBlock, StoredPiece};
use crate::history::backup::store::{Backup, Backups, Sequence, Stored, UNNEEDED};
use crate::spill::{self, Sortable, Sorted, Spill, halves, joined};
use crate::volume::objects::pages;
use holdfast_blocks::codec::sums;
use holdfast_blocks::keys::{BLOCKS_PREFIX, BlockName};
use holdfast_blocks::object::{Object, Store};
use holdfast_blocks::{Bucket, Listed};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::cmp::Ordering;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::os::unix::fs::FileExt;

/// The number of external sorts that are filled at the same time, and share the memory.
const SORTS: usize = 6;
/// Size of one object that lists unneeded blocks, before compression.
const UNNEEDED_BYTES: usize = 2 << 20;

/// A block with a number: the size of its object, or since when it is unneeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub block: BlockName,
    pub number: u64,
}

impl Sortable for Entry {
    fn write(&self, out: &mut Vec<u8>) {
        [self.block.slice_id, joined(self.block.index, self.block.len), self.number].write(out);
    }

    fn read(bytes: &mut &[u8]) -> Option<Entry> {
        let [slice_id, place, number] = Sortable::read(bytes)?;
        let (index, len) = halves(place);
        Some(Entry { block: BlockName { slice_id, index, len }, number })
    }
}

/// The number of a block. Blocks must be looked up in ascending order.
async fn number_of(entries: &mut Sorted<Entry>, block: BlockName) -> Result<Option<u64>, ClientError> {
    while entries.next_if(|entry| entry.block < block).await?.is_some() {}
    Ok(entries.peek().filter(|entry| entry.block == block).map(|entry| entry.number))
}

/// Whether an object of the replica is not truncated, as a killed copier may leave it in a directory or on WebDAV.
/// A compressed one can only be compared with its size in the primary bucket.
pub fn is_complete(bucket: &Bucket, block: BlockName, size: u64, primary_size: Option<u64>) -> bool {
    if bucket.is_plain(block) { sums::is_size(block.len, size) } else { size >= primary_size.unwrap_or(1) }
}

/// The slices of a state, in a sorted file. Snapshots and clones name them again, which must cost no requests.
pub struct Slices {
    file: File,
    count: u64,
}

impl Slices {
    pub fn has(&self, slice_id: u64) -> Result<bool, ClientError> {
        let mut low = 0;
        let mut high = self.count;
        let mut id = [0; 8];
        while low < high {
            let middle = low.midpoint(high);
            self.file.read_exact_at(&mut id, middle * 8).map_err(|error| spill::failed(&error))?;
            match u64::from_le_bytes(id).cmp(&slice_id) {
                Ordering::Less => low = middle + 1,
                Ordering::Greater => high = middle,
                Ordering::Equal => return Ok(true),
            }
        }
        Ok(false)
    }
}

/// The blocks that a replica has, and those that a state needs.
pub struct Inventory<'a> {
    /// The primary bucket.
    bucket: &'a Bucket,
    block_bytes: u32,
    /// The replica's blocks, with their sizes.
    in_replica: Spill<Entry>,
    /// The primary bucket's compressed or encrypted blocks, whose names do not say their sizes.
    in_primary: Spill<Entry>,
    needs: Spill<NeededBlock>,
    /// Deleted slices. None unless a clone may bring them back.
    revivable: Option<Spill<[u64; 1]>>,
}

/// The result of the comparison.
pub struct Difference {
    /// Blocks to copy.
    pub missing: Spill<NeededBlock>,
    /// The replica has an object for some missing block, but it seems to be truncated.
    pub has_short: bool,
    /// Blocks in the replica that the state does not name.
    pub surplus: Spill<Entry>,
    pub slices: Slices,
}

impl<'a> Inventory<'a> {
    pub async fn list(
        settings: &pb::VolumeSettings,
        bucket: &'a Bucket,
        replica: &Store,
        operator: &dyn Operator,
    ) -> Result<Inventory<'a>, ClientError> {
        let progress = operator.stage("listing objects", None);
        let mut are_plain = true;
        let mut in_replica = Spill::one_of(SORTS);
        let mut in_primary = Spill::one_of(SORTS);
        let entries = |page: Vec<Object>| {
            progress.advance(page.len() as u64);
            page.into_iter().filter_map(|Object { key, size, .. }| match bucket.recognise(key, size) {
                Listed::Block(block, _) => Some(Entry { block, number: size }),
                Listed::Other(..) => None,
            })
        };
        let mut take = |entry: Entry| {
            are_plain &= bucket.is_plain(entry.block);
            in_replica.push(entry)
        };
        let take_page = async |page| entries(page).try_for_each(&mut take);
        pages::each(replica, BLOCKS_PREFIX, take_page).await?;
        if !are_plain {
            let take = async |page| {
                entries(page).filter(|it| !bucket.is_plain(it.block)).try_for_each(|it| in_primary.push(it))
            };
            pages::each(bucket.objects(), BLOCKS_PREFIX, take).await?;
        }
        let block_bytes = settings.block_size.max(1);
        Ok(Inventory { bucket, block_bytes, in_replica, in_primary, needs: Spill::one_of(SORTS), revivable: None })
    }

    /// Takes the pairs of the state in their order: inodes come before deleted slices.
    pub fn take(&mut self, pair: &pb::StatePair) -> Result<(), ClientError> {
        if let Some(stored) = StoredPiece::of(pair)? {
            stored.needs(self.block_bytes).try_for_each(|need| self.needs.push(need))?;
        } else if needs::is_cloning(pair) {
            self.revivable = Some(Spill::one_of(SORTS));
        } else if let Some((revivable, slice_id)) = self.revivable.as_mut().zip(needs::deleted(pair)) {
            revivable.push([slice_id])?;
        }
        Ok(())
    }

    pub async fn compare(self) -> Result<Difference, ClientError> {
        let mut in_replica = self.in_replica.sorted()?;
        let mut in_primary = self.in_primary.sorted()?;
        let mut needs = self.needs.sorted()?;
        let mut revivable = self.revivable.unwrap_or_default().sorted()?;
        let mut missing = Spill::one_of(SORTS);
        let mut surplus = Spill::one_of(SORTS);
        let failed = |error: std::io::Error| spill::failed(&error);
        let mut slices = BufWriter::new(spill::file().map_err(failed)?);
        let mut count = 0;
        let mut has_short = false;
        loop {
            let need = needs.next().await?;
            while let Some(entry) = in_replica.next_if(|entry| need.is_none_or(|need| entry.block < need.block)).await?
            {
                while revivable.next_if(|[id]| *id < entry.block.slice_id).await?.is_some() {}
                if revivable.peek() != Some(&[entry.block.slice_id]) {
                    surplus.push(entry)?;
                }
            }
            let Some(need @ NeededBlock { block, .. }) = need else { break };
            while needs.next_if(|other| other.block == block).await?.is_some() {}
            let primary_size = number_of(&mut in_primary, block).await?;
            let mut is_copied = false;
            // A store may list an object twice.
            while let Some(entry) = in_replica.pop_if(|entry| entry.block == block)? {
                is_copied = is_complete(self.bucket, block, entry.number, primary_size);
                has_short |= !is_copied;
            }
            if !is_copied {
                missing.push(need)?;
            }
            if block.index == 0 {
                slices.write_all(&block.slice_id.to_le_bytes()).map_err(failed)?;
                count += 1;
            }
        }
        let file = slices.into_inner().map_err(|error| failed(error.into_error()))?;
        Ok(Difference { missing, has_short, surplus, slices: Slices { file, count } })
    }
}

/// Gives each block that `backup` does not need the time of the first backup that did not, and stores that list.
pub(crate) async fn record_unneeded(
    surplus: Spill<Entry>,
    backups: &Backups,
    before: Option<&Stored>,
    backup: &Backup,
) -> Result<Spill<Entry>, ClientError> {
    let mut earlier = Spill::one_of(SORTS);
    for object in before.iter().flat_map(|before| &before.unneeded) {
        let lists = match backups.frame(&object.key).await {
            // It may have another key. Then its blocks stay longer.
            Err(ClientError::Damaged(_)) => continue,
            frame => frame?.removed,
        };
        for mut list in lists.iter().map(|list| &list[..]) {
            std::iter::from_fn(|| Entry::read(&mut list)).try_for_each(|entry| earlier.push(entry))?;
        }
    }
    let mut surplus = surplus.sorted()?;
    let mut earlier = earlier.sorted()?;
    let mut dated = Spill::one_of(SORTS);
    let mut list = Vec::new();
    let mut count = 0;
    while let Some(Entry { block, .. }) = surplus.next().await? {
        let entry = Entry { block, number: number_of(&mut earlier, block).await?.unwrap_or(backup.made as u64) };
        entry.write(&mut list);
        dated.push(entry)?;
        if list.len() >= UNNEEDED_BYTES || surplus.peek().is_none() {
            let frame = pb::DumpFrame { removed: vec![std::mem::take(&mut list).into()], ..Default::default() };
            backups.add_numbered(backup, UNNEEDED, Sequence { time: backup.made, number: count }, &frame).await?;
            count += 1;
        }
    }
    Ok(dated)
}
