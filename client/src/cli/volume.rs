//! What fsck and gc share: the volume's session, object store and upkeep calls, the list of its objects, and a scan of
//! its slices.
//!
//! Needs 24 bytes of memory for each object, and more while the store lists them.

use super::ClusterFlags;
use holdfast_admin::tree::Tree;
use holdfast_blocks::Bucket;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_blocks::codec::sums;
use holdfast_blocks::keys::BlockName;
use holdfast_common::error::ClientError;
use holdfast_meta::upkeep::Upkeep;
use holdfast_meta::verify::{Agreement, cluster_verify};
use holdfast_meta::{MetaApi, MetaClient, own_creds};
use holdfast_proto::pb;
use indicatif::{ProgressBar, ProgressStyle};
use std::sync::Arc;
use std::time::Duration;

/// Parallel requests to the store. Few, so that mounts are not slowed down.
pub const REQUESTS_MAX: usize = 16;
const PAGE_SLICES: u32 = 4096;
/// Maximum time to compare the nodes.
const COMPARE_MAX: Duration = Duration::from_secs(300);
/// How long to wait for a leader.
const PATIENCE: Duration = Duration::from_secs(60);

pub struct Volume {
    pub meta: Arc<MetaClient>,
    pub settings: pb::VolumeSettings,
    pub bucket: Bucket,
    pub upkeep: Upkeep,
    pub block_bytes: u32,
    tree: Tree,
}

impl Volume {
    /// Opens a session. `holdfast status` shows it under the name of the command.
    ///
    /// # Errors
    /// The cluster does not answer, or has no such volume.
    pub async fn open(flags: &ClusterFlags, command: &str) -> Result<Volume, ClientError> {
        let (url, config) = flags.load()?;
        let tree = Tree::open(config.clone(), url.volume()?, command).await?;
        let (meta, settings, stores) = (tree.meta.clone(), tree.settings.clone(), &tree.volume.layers().stores);
        let bucket = stores.unusable.clone().map_or(Ok(stores.blocks.bucket.clone()), Err)?;
        let upkeep = Upkeep { config, volume: settings.id, patience: PATIENCE };
        let block_bytes = settings.block_size.max(1);
        Ok(Volume { meta, settings, bucket, upkeep, block_bytes, tree })
    }

    /// Lists all objects. Objects that are put or deleted meanwhile may be in the list or not.
    ///
    /// # Errors
    /// The store cannot list them.
    pub async fn list(&self) -> Result<Listing, ClientError> {
        let bar = spinner("listing objects");
        let listed = self.bucket.list().await?;
        bar.finish_and_clear();
        Ok(Listing::new(listed))
    }

    /// Visits all slices, with their files, page by page.
    ///
    /// # Errors
    /// The cluster does not answer, or `visit` fails.
    pub async fn each_page(
        &self,
        mut visit: impl AsyncFnMut(Vec<pb::FilePiece>) -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        let mut after = None;
        loop {
            let ask = pb::ScanSlicesQuery { after, count_max: PAGE_SLICES, ..Default::default() };
            let reply = self.meta.query(&own_creds(), ask).await?.reply;
            after = reply.slices.last().and_then(|slice| slice.key);
            let is_end = reply.is_end || reply.slices.is_empty();
            visit(reply.slices).await?;
            if is_end {
                return Ok(());
            }
        }
    }

    /// Compares the nodes, before something that cannot be undone. Returns the number of problems that they see.
    ///
    /// # Errors
    /// The nodes differ, or could not be compared. The message says that nothing is `done` (such as "deleted").
    pub async fn compare_nodes(&self, done: &str) -> Result<u64, ClientError> {
        let (nodes, agreement) = cluster_verify(&self.upkeep.config, COMPARE_MAX).await?;
        let replies = nodes.iter().filter_map(|node| node.answer.as_ref().ok());
        match agreement {
            Agreement::Equal { .. } => Ok(replies.map(|reply| reply.problem_count).max().unwrap_or(0)),
            Agreement::Differ { index } => Err(ClientError::Failed(format!(
                "nothing is {done}: the states of the nodes differ at log index {index}, so a node is damaged, not the \
                 volume; find it with `holdfast cluster verify`, and start it with an empty data directory"
            ))),
            Agreement::Unknown => {
                let silent = nodes.iter().find_map(|node| node.answer.as_ref().err());
                let why = silent.map(|why| format!(" ({why})")).unwrap_or_default();
                Err(ClientError::Failed(format!("nothing is {done}: the nodes could not be compared{why}; try again")))
            }
        }
    }

    /// Ends the session.
    pub async fn close(&self) {
        self.tree.close().await;
    }
}

/// The bucket of a volume that is not open, with the key that the environment names.
///
/// # Errors
/// A setting of its storage is wrong.
pub fn bucket_of(settings: &pb::VolumeSettings) -> Result<Bucket, ClientError> {
    Bucket::open(settings, &KeyFile::or_variable(None), Arc::default())
}

/// Shown on a terminal only.
pub fn spinner(what: &'static str) -> ProgressBar {
    let bar = ProgressBar::new_spinner().with_message(what);
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

/// Shown on a terminal only.
pub fn bar(what: &'static str, len: u64) -> ProgressBar {
    let bar = ProgressBar::new(len).with_message(what);
    if let Ok(style) = ProgressStyle::with_template("{msg} {pos}/{len} {bar:30} {per_sec} eta {eta}") {
        bar.set_style(style);
    }
    bar
}

/// An object in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    pub name: BlockName,
    /// Size in the store. The name says which size it should have.
    pub size: u32,
}

/// All objects of a volume, by slice.
#[derive(Debug, Default)]
pub struct Listing {
    pub blocks: Vec<Listed>,
    /// Names that are not those of blocks.
    pub foreign: Vec<String>,
    pub bytes: u64,
}

impl Listing {
    pub fn new(listed: Vec<holdfast_blocks::Listed>) -> Listing {
        let mut listing = Listing::default();
        for object in listed {
            listing.bytes += match object {
                holdfast_blocks::Listed::Block(name, size) => {
                    listing.blocks.push(Listed { name, size: u32::try_from(size).unwrap_or(u32::MAX) });
                    size
                }
                holdfast_blocks::Listed::Other(key, size) => {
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
    pub fn of(&self, slice_id: u64) -> &[Listed] {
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
        let block =
            |slice_id, index, len, size| holdfast_blocks::Listed::Block(BlockName { slice_id, index, len }, size);
        let other = holdfast_blocks::Listed::Other("chunks/0/0/notes.txt".to_owned(), 3);
        let listing = Listing::new(vec![block(9, 1, 20, 20), block(8, 0, 10, 10), block(9, 0, 50, 7), other]);
        assert_eq!((listing.slice_ids(), listing.foreign.join(" ")), (vec![8, 9], "chunks/0/0/notes.txt".to_owned()));
        assert_eq!((listing.of(9).len(), listing.of(10).len(), listing.bytes), (2, 0, 40));
        let has = |slice_id, index, len| listing.has(BlockName { slice_id, index, len });
        assert!(has(8, 0, 10) && has(9, 1, 20));
        assert!(!has(9, 0, 50) && !has(9, 1, 21) && !has(7, 0, 10));
    }
}
