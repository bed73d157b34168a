//! The members, volumes and recorded keys of an installation's cluster.

use super::{Layout, refuse};
use crate::installation::authority;
use crate::installation::setup::nodes::Node;
use crate::machines;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::certificate::{self, Identity, Role};
use holdfast_meta::MetaClient;
use holdfast_meta::admin::{Change, change, cluster_status, leader_of, no_leader};
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb;
use rustls::pki_types::CertificateDer;
use std::time::{Duration, Instant};

const REMOVAL_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(200);

pub(super) async fn leader(config: &MetaConfig) -> Result<pb::NodeStatus, ClientError> {
    let views = cluster_status(config).await;
    leader_of(&views).cloned().ok_or_else(|| ClientError::Unavailable(no_leader(&views)))
}

pub(super) fn members(leader: &pb::NodeStatus) -> Result<Vec<Node>, ClientError> {
    leader.members.iter().map(|member| Node::known(&member.addr, member.id)).collect()
}

/// Those that the caller may use, without credentials.
pub(super) async fn volumes(meta: &MetaClient) -> Result<Vec<pb::VolumeSettings>, ClientError> {
    Ok(meta.query_unbound(pb::ListVolumesQuery {}).await?.reply.volumes)
}

/// Returns the status of the leader, when the node is no member any more.
pub(super) async fn remove_member(config: &MetaConfig, id: u64) -> Result<pb::NodeStatus, ClientError> {
    change(config, Change::RemoveNode { id }).await?;
    let began = Instant::now();
    while began.elapsed() < REMOVAL_TIMEOUT {
        if let Ok(leader) = leader(config).await
            && leader.members.iter().all(|member| member.id != id)
        {
            return Ok(leader);
        }
        tokio::time::sleep(POLL).await;
    }
    refuse(format!("node {id} is still a member: see `holdfast cluster status`, and repeat this command"))
}

/// The cluster's record of the key of this certificate. None: it was not invited at feature level 7 or above.
pub(in crate::installation) async fn recorded_key(
    config: &MetaConfig,
    own: &CertificateDer<'_>,
) -> Result<Option<pb::MachineKey>, ClientError> {
    let owner = Identity::of(own).or_else(|why| refuse(format!("this machine's certificate {why}")))?;
    let key_id = certificate::key_id(own).unwrap_or_default();
    Ok(machines::get(config, &owner.to_string()).await?.keys.into_iter().find(|key| key.key_id == key_id))
}

/// Records the key of a node that nobody has invited, so that another node can revoke it after its loss.
pub(super) async fn record_node_key(layout: &Layout) -> Result<(), ClientError> {
    let config = layout.cluster()?;
    let own = authority::read(&layout.certificate_file()?)?;
    let Some(owner) = Identity::of(&own).ok().filter(|owner| owner.role == Role::Node) else { return Ok(()) };
    if recorded_key(&config, &own).await?.is_some() {
        return Ok(());
    }
    let key_id = certificate::key_id(&own).unwrap_or_default();
    machines::change(&config, machines::op(pb::MachineChange::Invite, &owner.to_string(), &key_id)).await
}
