//! One list of all blocks of a volume, by slice. It is sorted on the disk, and read once from its beginning to its end.

use super::pages;
use crate::Operator;
use crate::spill::{Sortable, Sorted, Spill, halves, joined};
use holdfast_blocks::Bucket;
use holdfast_blocks::Listed;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_blocks::codec::sums;
use holdfast_blocks::keys::{BLOCKS_PREFIX, BlockName};
use holdfast_blocks::object::Object;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_proto::pb;
use std::sync::Arc;

/// Parallel requests to the store. Few, so that mounts are not slowed down.
pub(crate) const REQUESTS_MAX: usize = 16;

/// The bucket of a volume that is not open, with the key that the environment names.
///
/// # Errors
/// A setting of its storage is wrong.
pub(crate) fn bucket_of(settings: &pb::VolumeSettings) -> Result<Bucket, ClientError> {
    Bucket::open(settings, &KeyFile::or_variable(None), Arc::default())
}

/// A person waits, and the store may be gone for good.
pub(crate) fn with_short_deadline(settings: &pb::VolumeSettings) -> pb::VolumeSettings {
    let mut settings = settings.clone();
    let options = &mut settings.storage.get_or_insert_default().options;
    options.entry("retry_deadline_ms".to_owned()).or_insert_with(|| "10000".to_owned());
    settings
}

/// A block in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredBlock {
    pub name: BlockName,
    /// Size in the store. The name says which size it should have.
    pub size: u32,
    pub is_archived: bool,
}

impl StoredBlock {
    pub fn new(name: BlockName, size: u64) -> StoredBlock {
        StoredBlock { name, size: u32::try_from(size).unwrap_or(u32::MAX), is_archived: false }
    }
}

impl Sortable for StoredBlock {
    fn write(&self, block: &mut Vec<u8>) {
        let stored = joined(self.is_archived.into(), self.size);
        [self.name.slice_id, joined(self.name.index, self.name.len), stored].write(block);
    }

    fn read(block: &mut &[u8]) -> Option<StoredBlock> {
        let [slice_id, place, stored] = Sortable::read(block)?;
        let ((index, len), (archived, size)) = (halves(place), halves(stored));
        Some(StoredBlock { name: BlockName { slice_id, index, len }, size, is_archived: archived != 0 })
    }
}

/// Lists the blocks of a volume. Objects that are put or deleted meanwhile may be in the list or not. `see` gets each
/// object, also those that are no blocks.
///
/// # Errors
/// The store cannot list them, or the sort fails.
pub async fn list(
    bucket: &Bucket,
    operator: &dyn Operator,
    mut see: impl FnMut(&Listed),
) -> Result<Spill<StoredBlock>, ClientError> {
    list_with_true_sizes(bucket, operator, |object, _| see(object)).await
}

/// As `list`. `see` also gets the bytes that the object takes in the store, after compression and encryption.
pub(crate) async fn list_with_true_sizes(
    bucket: &Bucket,
    operator: &dyn Operator,
    mut see: impl FnMut(&Listed, u64),
) -> Result<Spill<StoredBlock>, ClientError> {
    let (progress, mut blocks) = (operator.stage("listing objects", None), Spill::default());
    let mut archived_count = 0;
    let take = async |page: Vec<Object>| {
        progress.advance(page.len() as u64);
        for Object { key, size, is_archived } in page {
            let object = bucket.recognise(key, size);
            see(&object, size);
            if let Listed::Block(name, size) = object {
                archived_count += u64::from(is_archived);
                blocks.push(StoredBlock { is_archived, ..StoredBlock::new(name, size) })?;
            }
        }
        Ok(())
    };
    pages::each(bucket.objects(), BLOCKS_PREFIX, take).await?;
    if archived_count > 0 {
        operator.remark(&format!(
            "warning: {} the storage class of an archive, so their files may give EIO: \
             check the lifecycle rules of the bucket",
            counted(archived_count, "object has", "objects have")
        ));
    }
    Ok(blocks)
}

/// Says which blocks were listed. The questions must come in the order of their slices.
pub struct Listing {
    rest: Sorted<StoredBlock>,
    /// The blocks of the slice of the last question.
    slice: Vec<StoredBlock>,
    has_skipped: bool,
}

impl Listing {
    pub fn new(blocks: Spill<StoredBlock>) -> Result<Listing, ClientError> {
        Ok(Listing { rest: blocks.sorted()?, slice: Vec::new(), has_skipped: false })
    }

    /// Whether a block was listed with the length that it should have.
    pub async fn has(&mut self, name: BlockName) -> Result<bool, ClientError> {
        Ok(self.find(name).await?.is_some())
    }

    /// The block, if it was listed with that length.
    pub async fn find(&mut self, name: BlockName) -> Result<Option<StoredBlock>, ClientError> {
        if self.slice.first().is_none_or(|block| block.name.slice_id != name.slice_id) {
            self.slice.clear();
            while let Some(block) = self.rest.next_if(|block| block.name.slice_id <= name.slice_id).await? {
                match block.name.slice_id == name.slice_id {
                    true => self.slice.push(block),
                    false => self.has_skipped = true,
                }
            }
        }
        let at = self.slice.partition_point(|block| block.name < name);
        Ok(self.slice.get(at).copied().filter(|block| block.name == name && sums::is_size(name.len, block.size.into())))
    }

    /// Whether there was a question about each slice that has objects.
    pub(crate) fn is_exhausted(&self) -> bool {
        !self.has_skipped && self.rest.peek().is_none()
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Each block is slice, index, length and size.
    pub fn listing(blocks: &[(u64, u32, u32, u64)]) -> Listing {
        let mut spill = Spill::default();
        for &(slice_id, index, len, size) in blocks {
            spill.push(StoredBlock::new(BlockName { slice_id, index, len }, size)).expect("takes it");
        }
        Listing::new(spill).expect("sorts")
    }

    #[tokio::test]
    async fn a_listing_knows_the_blocks_that_have_their_length() {
        let blocks = [(9, 1, 20, 20), (8, 0, 10, 10), (9, 0, 50, 7)];
        let asked = [(7, 0, 10, false), (8, 0, 10, true), (9, 1, 20, true), (9, 0, 50, false), (9, 1, 21, false)];
        for (asked, is_exhausted) in [(&asked[..], true), (&asked[..2], false), (&asked[2..], false)] {
            let mut listing = listing(&blocks);
            for &(slice_id, index, len, is_there) in asked {
                assert_eq!(listing.has(BlockName { slice_id, index, len }).await, Ok(is_there));
            }
            assert_eq!(listing.is_exhausted(), is_exhausted);
        }
    }
}
