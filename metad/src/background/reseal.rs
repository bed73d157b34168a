//! On the leader, encrypts the credentials of object stores again after the key was changed or first set up.

use crate::raft::node::RaftNode;
use crate::rpc::requests::propose::Proposer;
use crate::sealing::Sealing;
use holdfast_proto::pb::{self, mutation};
use holdfast_rules::query::background;
use holdfast_rules::store::{KvCommit, StoreError, read};
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(10);

/// Runs until the process ends.
pub async fn run(node: Arc<RaftNode>, proposer: Arc<Proposer>, sealing: Arc<Sealing>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if !node.leadership().is_self {
            continue;
        }
        super::reseal_sources::once(&node, &proposer, &sealing).await;
        match due(&node, &sealing) {
            Ok(due) => {
                for op in due {
                    reseal(&proposer, op).await;
                }
            }
            Err(error) => tracing::warn!(%error, "look for credentials to encrypt"),
        }
    }
}

fn due(node: &RaftNode, sealing: &Sealing) -> Result<Vec<pb::ConfigVolumeOp>, StoreError> {
    node.store().view(|view| {
        let mut due = Vec::new();
        for volume in background::volumes(view)? {
            let mut storage = read::settings(view, volume.id)?.storage;
            if let Some(storage) = storage.as_mut().filter(|storage| sealing.is_due(storage)) {
                let before = storage.clone();
                sealing.seal(storage);
                if *storage != before {
                    due.push(pb::ConfigVolumeOp {
                        name: volume.name,
                        storage: Some(storage.clone()),
                        ..Default::default()
                    });
                }
            }
        }
        Ok(due)
    })
}

async fn reseal(proposer: &Arc<Proposer>, op: pb::ConfigVolumeOp) {
    let volume = op.name.clone();
    match proposer.propose_local(mutation::Op::ConfigVolume(op)).await {
        Ok(_) => tracing::info!(volume, "encrypted the object store's credentials with the newest key"),
        // The next round tries again, if this node still leads.
        Err(failure) => tracing::debug!(volume, message = failure.message, "encrypt credentials"),
    }
}
