//! On the leader, encrypts the credentials of object stores again after the key was changed or first set up.

use crate::raft::node::RaftNode;
use crate::rpc::requests::propose::Proposer;
use crate::sealing::Sealing;
use holdfast_proto::pb::{self, mutation};
use holdfast_rules::query::background;
use holdfast_rules::store::{KvCommit, StoreError, read, replica_record};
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
                for (volume, op) in due {
                    reseal(&proposer, volume, op).await;
                }
            }
            Err(error) => tracing::warn!(%error, "look for credentials to encrypt"),
        }
    }
}

/// The operations, each with the name of its volume.
fn due(node: &RaftNode, sealing: &Sealing) -> Result<Vec<(String, mutation::Op)>, StoreError> {
    let renew = |storage: &mut Option<pb::Storage>| {
        let before = storage.clone();
        storage.iter_mut().filter(|storage| sealing.is_due(storage)).for_each(|storage| sealing.seal(storage));
        *storage != before
    };
    node.store().view(|view| {
        let mut due = Vec::new();
        for pb::VolumeSettings { id, name, .. } in background::volumes(view)? {
            for mut replica in replica_record::all(view, id)? {
                if renew(&mut replica.storage) | renew(&mut replica.readers) {
                    let op = pb::SetReplicaOp { replaces: replica.id, replica: Some(replica.into()) };
                    due.push((name.clone(), mutation::Op::SetReplica(op)));
                }
            }
            let pb::VolumeSettings { mut storage, mut role_keys, derived_key, .. } = read::settings(view, id)?;
            let mut derived_key = derived_key.map(|key| *key);
            if renew(&mut derived_key) {
                let derived_key = derived_key.map(Box::new);
                let op = pb::ConfigVolumeOp { name: name.clone(), derived_key, ..Default::default() };
                due.push((name.clone(), mutation::Op::ConfigVolume(op)));
            }
            if role_keys.as_mut().is_some_and(|roles| renew(&mut roles.reader) | renew(&mut roles.writer)) {
                let op = pb::ConfigVolumeOp { name: name.clone(), role_keys, ..Default::default() };
                due.push((name.clone(), mutation::Op::ConfigVolume(op)));
            }
            if renew(&mut storage) {
                let op = pb::ConfigVolumeOp { name: name.clone(), storage, ..Default::default() };
                due.push((name, mutation::Op::ConfigVolume(op)));
            }
        }
        Ok(due)
    })
}

async fn reseal(proposer: &Arc<Proposer>, volume: String, op: mutation::Op) {
    match proposer.propose_local(op).await {
        Ok(_) => tracing::info!(volume, "encrypted the object store's credentials with the newest key"),
        // The next round tries again, if this node still leads.
        Err(failure) => tracing::debug!(volume, message = failure.message, "encrypt credentials"),
    }
}
