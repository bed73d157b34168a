//! Reads and changes the cluster's records of invited machines.

use futures::future::LocalBoxFuture;
use holdfast_common::error::ClientError;
use holdfast_meta::admin::call_leader;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb::{self, MachineChange, machines_client::MachinesClient};
use holdfast_rules::store::machine_record;

/// An unknown identity has no keys.
pub async fn get(config: &MetaConfig, identity: &str) -> Result<pb::Machine, ClientError> {
    let request = pb::GetMachineRequest { identity: identity.to_owned() };
    call_leader(config, async |channel| MachinesClient::new(channel).get_machine(request.clone()).await).await
}

pub fn op(change: MachineChange, identity: &str, key_id: &str) -> pb::ChangeMachineOp {
    pb::ChangeMachineOp {
        change: change.into(),
        identity: identity.into(),
        key_id: key_id.into(),
        ..Default::default()
    }
}

/// A change of the caller's own key.
pub fn own_op(change: MachineChange) -> pb::ChangeMachineOp {
    op(change, "", "")
}

pub async fn change(config: &MetaConfig, op: pb::ChangeMachineOp) -> Result<(), ClientError> {
    call_leader(config, async |channel| MachinesClient::new(channel).change_machine(op.clone()).await).await.map(drop)
}

/// Some of the machines that wait for a renewal.
pub(crate) async fn renewals(config: &MetaConfig) -> Result<Vec<pb::Machine>, ClientError> {
    let request = pb::ListRenewalsRequest {};
    Ok(call_leader(config, async |channel| MachinesClient::new(channel).list_renewals(request).await).await?.machines)
}

/// Whether the revocation of its name refuses this key.
pub fn is_excluded<'a>(
    config: &'a MetaConfig,
    key: &'a pb::Revocation,
) -> LocalBoxFuture<'a, Result<bool, ClientError>> {
    Box::pin(async move { Ok(machine_record::excludes(&get(config, &key.identity).await?, &key.key_id)) })
}
