//! On the leader, removes files that have been in the trash for longer than their volume keeps them, or whose room it
//! needs. It keeps no state of its own, so a new leader goes on where the last one stopped. Removed files become
//! orphans (background/orphan_reclaim).

use crate::cluster_clock::ClusterClock;
use crate::raft::node::RaftNode;
use crate::rpc::requests::propose::Proposer;
use holdfast_proto::pb::{self, mutation};
use holdfast_rules::apply::tree::{trash, trash_space};
use holdfast_rules::query::background;
use holdfast_rules::store::{KvCommit, StoreError};
use std::sync::Arc;
use std::time::Duration;

/// Pause when nothing is due. A look costs a few keys a volume.
const INTERVAL: Duration = Duration::from_secs(1);
/// Pause between two log entries when more is due than one can remove, so that requests of clients come first.
const PAUSE: Duration = Duration::from_millis(100);

pub struct TrashEmptier {
    pub node: Arc<RaftNode>,
    pub proposer: Arc<Proposer>,
    pub clock: Arc<ClusterClock>,
}

impl TrashEmptier {
    /// Runs until the process ends.
    pub async fn run(self) {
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
            if expired.is_empty() && !self.node.store().view(|view| trash_space::needs_eviction(view, volume))? {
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
}
