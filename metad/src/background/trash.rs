//! On the leader, removes files that have been in the trash for longer than their volume keeps them, or whose room it
//! needs. It keeps no state of its own, so a new leader goes on where the last one stopped. Removed files become
//! orphans (background/orphan_reclaim).

use crate::cluster_clock::ClusterClock;
use crate::raft::node::RaftNode;
use crate::rpc::requests::propose::Proposer;
use holdfast_proto::features::Feature;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb::{self, mutation};
use holdfast_rules::apply::tree::{trash, trash_space};
use holdfast_rules::apply::{Outcome, Verdict};
use holdfast_rules::query::background;
use holdfast_rules::query::eviction::Search;
use holdfast_rules::store::{KvCommit, StoreError, read};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;

/// Pause when nothing is due. A look costs a few keys a volume.
const INTERVAL: Duration = Duration::from_secs(1);
/// Pause between two log entries when more is due than one can remove, so that requests of clients come first.
const PAUSE: Duration = Duration::from_millis(100);
/// Pause between two steps of a search through a large trash.
const STEP_PAUSE: Duration = Duration::from_millis(10);

pub struct TrashEmptier {
    pub node: Arc<RaftNode>,
    pub proposer: Arc<Proposer>,
    pub clock: Arc<ClusterClock>,
}

impl TrashEmptier {
    /// Runs until the process ends.
    pub async fn run(self) {
        tokio::join!(self.expire_when_due(), self.evict_when_due());
    }

    async fn expire_when_due(&self) {
        let mut wait = INTERVAL;
        loop {
            tokio::time::sleep(wait).await;
            wait = INTERVAL;
            if !self.node.leadership().is_self {
                continue;
            }
            match self.round().await {
                Ok(true) => wait = PAUSE,
                Ok(false) => {}
                Err(error) => tracing::warn!(%error, "look into the trash"),
            }
        }
    }

    /// Proposes one log entry for each volume with files to remove. False: no volume has any.
    async fn round(&self) -> Result<bool, StoreError> {
        let now = self.clock.now().into();
        let mut found = false;
        for volume in self.node.store().view(background::volumes)?.into_iter().map(|settings| settings.id) {
            let expired = self.node.store().view(|view| trash::due(view, volume, now, 1))?;
            let evicts = !self.chooses_victims()? && self.needs_eviction(volume)?;
            if expired.is_empty() && !evicts {
                continue;
            }
            let op = mutation::Op::EmptyTrash(pb::EmptyTrashOp { volume });
            match self.proposer.propose_local(op).await {
                Ok(_) => found = true,
                // The next round tries again, if this node still leads.
                Err(failure) => tracing::debug!(volume, message = failure.message, "empty the trash"),
            }
        }
        Ok(found)
    }

    fn chooses_victims(&self) -> Result<bool, StoreError> {
        Ok(Feature::FairTrash.is_at(self.node.store().view(read::level)?))
    }

    fn needs_eviction(&self, volume: u32) -> Result<bool, StoreError> {
        self.node.store().view(|view| trash_space::needs_eviction(view, volume))
    }

    async fn evict_when_due(&self) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            if let Err(error) = self.eviction_round().await {
                tracing::warn!(%error, "look for trash to evict");
            }
        }
    }

    async fn eviction_round(&self) -> Result<(), StoreError> {
        if !self.node.leadership().is_self || !self.chooses_victims()? {
            return Ok(());
        }
        for volume in self.node.store().view(background::volumes)? {
            // A volume may be removed during the eviction of another one.
            if self.needs_eviction(volume.id).unwrap_or(false) {
                self.evict(&volume).await?;
            }
        }
        Ok(())
    }

    async fn evict(&self, volume: &pb::VolumeSettings) -> Result<(), StoreError> {
        let store = self.node.store();
        let mut search = store.view(|view| Search::begin(view, volume.id))?;
        while store.view(|view| search.step(view))? {
            tokio::time::sleep(STEP_PAUSE).await;
        }
        let mut total = pb::EvictTrashReply::default();
        for entries in store.view(|view| search.finish(view))?.chunks(BACKGROUND_BATCH_MAX) {
            let op = mutation::Op::EvictTrash(pb::EvictTrashOp { volume: volume.id, entries: entries.to_vec() });
            // After a failure, the next round tries again.
            let Ok(Outcome { verdict: Verdict::Reply(reply), .. }) = self.proposer.propose_local(op).await else {
                break;
            };
            let evicted = pb::EvictTrashReply::decode(reply).unwrap_or_default();
            total.entries += evicted.entries;
            total.bytes = total.bytes.saturating_add(evicted.bytes);
            tokio::time::sleep(PAUSE).await;
        }
        let pb::EvictTrashReply { entries, bytes } = total;
        if entries > 0 {
            metrics::counter!(crate::metrics::TRASH_EVICTED).increment(entries);
            tracing::info!(
                volume = volume.name,
                entries,
                bytes,
                "evicted files from the trash, to keep within a limit"
            );
        }
        Ok(())
    }
}
