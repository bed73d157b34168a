//! Encrypts the credentials of the sources of imports with the newest key, as reseal.rs does for the volumes' own.

use crate::raft::node::RaftNode;
use crate::rpc::requests::propose::Proposer;
use crate::sealing::Sealing;
use holdfast_proto::limits::SOURCES_MAX;
use holdfast_proto::pb::{self, mutation};
use holdfast_rules::query::background;
use holdfast_rules::store::{KvCommit, KvRead, StoreError, source_record};
use std::sync::Arc;

/// What fails is left to the next round.
pub async fn once(node: &RaftNode, proposer: &Arc<Proposer>, sealing: &Sealing) {
    let due = node.store().view(|view| due(view, sealing));
    for op in due.inspect_err(|error| tracing::warn!(%error, "look for sources to encrypt")).unwrap_or_default() {
        let volume = op.volume.clone();
        match proposer.propose_local(mutation::Op::SetSource(op)).await {
            Ok(_) => tracing::info!(volume, "encrypted the credentials of a source with the newest key"),
            Err(failure) => tracing::debug!(volume, message = failure.message, "encrypt credentials of a source"),
        }
    }
}

fn due(view: &dyn KvRead, sealing: &Sealing) -> Result<Vec<pb::SetSourceOp>, StoreError> {
    let mut due = Vec::new();
    for volume in background::volumes(view)? {
        for source in source_record::sources(view, volume.id, SOURCES_MAX)? {
            let stored = source_record::secrets(view, volume.id, source.id)?.filter(|stored| sealing.is_due(stored));
            let mut credentials = stored.clone();
            credentials.iter_mut().for_each(|credentials| sealing.seal(credentials));
            if credentials != stored {
                let volume = volume.name.clone();
                due.push(pb::SetSourceOp { volume, source: Some(source), credentials, ..Default::default() });
            }
        }
    }
    Ok(due)
}
