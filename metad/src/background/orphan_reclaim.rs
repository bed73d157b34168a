//! On the leader: asks sessions which orphans they still use, and reclaims the orphans that none uses.
//!
//! Each question names all orphans above the session's watermark, and a stream has one open question at a time. So a
//! lost, late or repeated answer never counts for an orphan that was not in the question.

use crate::raft::node::RaftNode;
use crate::rpc::clients::push::{Attached, Hub};
use crate::rpc::requests::propose::Proposer;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb::{self, mutation};
use holdfast_rules::query::background;
use holdfast_rules::store::{KvCommit, StoreError, read};
use std::sync::Arc;
use std::time::Duration;

/// New orphans are gathered for this long, and then asked about together.
const GATHER: Duration = Duration::from_millis(100);
/// Pause between two looks at the state when no orphan was reported.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Log entries for one volume in one round. Few, so that requests of clients come first.
const RECLAIMS_A_ROUND: usize = 4;

pub struct OrphanReclaim {
    pub node: Arc<RaftNode>,
    pub hub: Arc<Hub>,
    pub proposer: Arc<Proposer>,
}

impl OrphanReclaim {
    /// Runs until the process ends.
    pub async fn run(self) {
        loop {
            let rung = tokio::time::timeout(IDLE_INTERVAL, self.hub.orphans.notified()).await.is_ok();
            if rung {
                tokio::time::sleep(GATHER).await;
            }
            if self.node.leadership().is_self
                && let Err(error) = self.round().await
            {
                tracing::warn!(%error, "look for orphans");
            }
        }
    }

    async fn round(&self) -> Result<(), StoreError> {
        let attached = self.hub.attached();
        for volume in self.node.store().view(background::volumes)?.into_iter().map(|settings| settings.id) {
            self.ask(volume, &attached)?;
            self.reclaim(volume).await?;
        }
        Ok(())
    }

    fn ask(&self, volume: u32, attached: &[Attached]) -> Result<(), StoreError> {
        for ask in self.node.store().view(|view| background::orphans_to_ask(view, volume))? {
            let Some(stream) = attached.iter().find(|stream| stream.session == ask.session) else { continue };
            if ask.inos.len() >= BACKGROUND_BATCH_MAX {
                // One question does not hold all of them, so another round follows.
                self.hub.orphans.notify_one();
            }
            let session = self.node.store().view(|view| read::session(view, ask.session))?;
            if session.is_some_and(|session| session.watermark >= stream.asked_through) {
                let question = pb::OrphanQuestion { through_index: ask.through_index, inos: ask.inos };
                self.hub.ask(ask.session, question);
            }
        }
        Ok(())
    }

    async fn reclaim(&self, volume: u32) -> Result<(), StoreError> {
        for _ in 0..RECLAIMS_A_ROUND {
            let inos = self.node.store().view(|view| background::reclaimable(view, volume, BACKGROUND_BATCH_MAX))?;
            if inos.is_empty() {
                return Ok(());
            }
            let count = inos.len();
            let op = mutation::Op::Reclaim(pb::ReclaimOp { volume, inos });
            if let Err(failure) = self.proposer.propose_local(op).await {
                tracing::debug!(volume, message = failure.message, "reclaim orphans");
                return Ok(());
            }
            metrics::counter!(crate::metrics::ORPHANS_RECLAIMED).increment(count as u64);
        }
        self.hub.orphans.notify_one();
        Ok(())
    }
}
