//! Reclaimer: deletes the objects of slices that no file refers to, and then removes the slices from metadata's list.
//! Two clients may do this at the same time: deletion is idempotent, and ids are never used again.
//!
//! Invariant: a slice leaves the list only after all its objects are gone.
//!
//! The leader asks one client at a time. A slice whose deletion fails stays on the list, and is tried again later.

use futures::StreamExt;
use futures::future::BoxFuture;
use holdfast_blocks::keys::{BlockName, slice_blocks};
use holdfast_blocks::object::DELETE_ALL_MAX;
use holdfast_blocks::read::Blocks;
use holdfast_common::error::ClientError;
use holdfast_meta::{Meta, own_creds};
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb;
use std::sync::{Arc, OnceLock};

/// Parallel requests. Few, because this is a background job.
const REQUESTS_MAX: usize = 4;

/// Says whether this cluster may delete in the volume's bucket now.
pub(crate) type DeletionGuard = Box<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

pub struct Reclaimer {
    meta: Meta,
    block_bytes: u32,
    blocks: Arc<Blocks>,
    reclaiming: tokio::sync::Mutex<()>,
    deletion_guard: OnceLock<DeletionGuard>,
}

impl Reclaimer {
    pub(crate) fn new(meta: Meta, block_bytes: u32, blocks: Arc<Blocks>) -> Self {
        Reclaimer {
            meta,
            block_bytes,
            blocks,
            reclaiming: tokio::sync::Mutex::default(),
            deletion_guard: OnceLock::new(),
        }
    }

    /// `reclaim` asks this guard before each batch. Only the first call counts.
    pub fn guard_deletions(&self, guard: DeletionGuard) {
        self.deletion_guard.get_or_init(|| guard);
    }

    /// Works until the list is empty. Returns the number of slices. If another call is at work, returns 0 at once.
    ///
    /// # Errors
    /// Objects could not be deleted. Their slices stay on the list.
    pub async fn reclaim(&self) -> Result<u64, ClientError> {
        let Ok(_turn) = self.reclaiming.try_lock() else { return Ok(0) };
        let (mut purged, mut after, mut found) = (0, 0, false);
        loop {
            let ask = pb::DeletedSlicesQuery { count_max: BACKGROUND_BATCH_MAX as u32, after, unneeded_only: true };
            let pb::DeletedSlicesReply { slices, reached } = self.meta.query(&own_creds(), ask).await?.reply;
            after = reached;
            found |= !slices.is_empty();
            if slices.is_empty() {
                // The end of the list. Starts again, unless the last pass found nothing.
                if after == 0 && !std::mem::take(&mut found) {
                    return Ok(purged);
                }
                continue;
            }
            let groups = self.group(&slices);
            // The guard needs the store. While that is away, the stage must still drop the blocks of removed files.
            let names: Vec<BlockName> = groups.iter().flat_map(|(_, names)| names.iter().copied()).collect();
            self.blocks.store.withdraw_all(&names).await;
            if let Some(may_delete) = self.deletion_guard.get()
                && !may_delete().await
            {
                return Ok(purged);
            }
            crash_point(Point::ReclaimBegin);
            let results: Vec<Result<Vec<u64>, ClientError>> = futures::stream::iter(groups)
                .map(|(slice_ids, names)| self.delete_slices(slice_ids, names))
                .buffer_unordered(REQUESTS_MAX)
                .collect()
                .await;
            let (gone, failures): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
            let slice_ids: Vec<u64> = gone.into_iter().flatten().flatten().collect();
            if !slice_ids.is_empty() {
                purged += slice_ids.len() as u64;
                crash_point(Point::ReclaimDeleted);
                self.meta.mutate(&own_creds(), pb::PurgeSlicesOp { slice_ids }).await?;
                crash_point(Point::ReclaimDone);
            }
            if let Some(Err(error)) = failures.into_iter().next() {
                tracing::warn!(%error, "cannot delete objects of deleted slices; they stay listed");
                return Err(error);
            }
        }
    }

    /// Slices whose objects are deleted together, with the names of those.
    fn group(&self, slices: &[pb::DeletedSlice]) -> Vec<(Vec<u64>, Vec<BlockName>)> {
        let mut groups: Vec<(Vec<u64>, Vec<BlockName>)> = Vec::new();
        for slice in slices {
            let names: Vec<_> = slice_blocks(slice.slice_id, slice.slice_len, self.block_bytes).collect();
            names.iter().for_each(|name| self.blocks.cache.remove((*name).into()));
            match groups.last_mut().filter(|(_, group)| group.len() + names.len() <= DELETE_ALL_MAX) {
                Some((ids, group)) => {
                    ids.push(slice.slice_id);
                    group.extend(names);
                }
                None => groups.push((vec![slice.slice_id], names)),
            }
        }
        groups
    }

    /// The caller has withdrawn the blocks from this machine's stages and caches.
    async fn delete_slices(&self, slice_ids: Vec<u64>, names: Vec<BlockName>) -> Result<Vec<u64>, ClientError> {
        self.blocks.store.bucket.delete_all(&names).await?;
        Ok(slice_ids)
    }
}
