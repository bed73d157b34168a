//! One list of all objects of a volume. Needs 24 bytes of memory for each object, and more while the store lists them.

use holdfast_blocks::Bucket;
use holdfast_blocks::Listed;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_blocks::codec::sums;
use holdfast_blocks::keys::BlockName;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::sync::Arc;

/// Parallel requests to the store. Few, so that mounts are not slowed down.
pub const REQUESTS_MAX: usize = 16;

/// The bucket of a volume that is not open, with the key that the environment names.
///
/// # Errors
/// A setting of its storage is wrong.
pub fn bucket_of(settings: &pb::VolumeSettings) -> Result<Bucket, ClientError> {
    Bucket::open(settings, &KeyFile::or_variable(None), Arc::default())
}

/// A block in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredBlock {
    pub name: BlockName,
    /// Size in the store. The name says which size it should have.
    pub size: u32,
}

/// All objects of a volume, by slice.
#[derive(Debug, Default)]
pub struct Listing {
    pub blocks: Vec<StoredBlock>,
    /// Names that are not those of blocks.
    pub foreign: Vec<String>,
    pub bytes: u64,
}

impl Listing {
    pub fn new(listed: Vec<Listed>) -> Listing {
        let mut listing = Listing::default();
        for object in listed {
            listing.bytes += match object {
                Listed::Block(name, size) => {
                    listing.blocks.push(StoredBlock { name, size: u32::try_from(size).unwrap_or(u32::MAX) });
                    size
                }
                Listed::Other(key, size) => {
                    listing.foreign.push(key);
                    size
                }
            };
        }
        listing.blocks.sort_unstable();
        listing
    }

    /// Whether a block was listed with the length that it should have.
    pub fn has(&self, name: BlockName) -> bool {
        let at = self.blocks.partition_point(|block| block.name < name);
        self.blocks.get(at).is_some_and(|block| block.name == name && sums::is_size(name.len, block.size.into()))
    }

    /// The slices that have objects, each once, in order.
    pub fn slice_ids(&self) -> Vec<u64> {
        let mut ids: Vec<u64> = self.blocks.iter().map(|block| block.name.slice_id).collect();
        ids.dedup();
        ids
    }

    /// The objects of a slice.
    pub fn of(&self, slice_id: u64) -> &[StoredBlock] {
        let start = self.blocks.partition_point(|block| block.name.slice_id < slice_id);
        let end = self.blocks.partition_point(|block| block.name.slice_id <= slice_id);
        &self.blocks[start..end]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_knows_blocks_by_slice_and_what_is_not_ours() {
        let block = |slice_id, index, len, size| Listed::Block(BlockName { slice_id, index, len }, size);
        let other = Listed::Other("chunks/0/0/notes.txt".to_owned(), 3);
        let listing = Listing::new(vec![block(9, 1, 20, 20), block(8, 0, 10, 10), block(9, 0, 50, 7), other]);
        assert_eq!((listing.slice_ids(), listing.foreign.join(" ")), (vec![8, 9], "chunks/0/0/notes.txt".to_owned()));
        assert_eq!((listing.of(9).len(), listing.of(10).len(), listing.bytes), (2, 0, 40));
        let has = |slice_id, index, len| listing.has(BlockName { slice_id, index, len });
        assert!(has(8, 0, 10) && has(9, 1, 20));
        assert!(!has(9, 0, 50) && !has(9, 1, 21) && !has(7, 0, 10));
    }
}
