//! `invite`: issues or revokes the invitation of one machine. The cluster learns of a new node only when that joins.

use super::options::BACKUP_KEY_VARIABLE;
use super::{Invitation, Layout, Work, bucket, refuse, summary};
use crate::setup::failed;
use crate::setup::nodes::{Node, is_loopback};
use crate::{Operator, authority};
use holdfast_common::error::ClientError;
use holdfast_daemon::certificate::{self, Identity, Role};
use holdfast_meta::MetaClient;
use holdfast_meta::admin::{cluster_status, leader_of, no_leader, revoke_key};
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb;

pub enum Guest {
    /// HOST or HOST:PORT.
    Node(String),
    Client(String),
}

impl Guest {
    fn identity(&self) -> Result<Identity, ClientError> {
        let owner = match self {
            Guest::Node(given) => Node::parse(given, 0)?.identity(),
            Guest::Client(name) => Identity::new(Role::Client, name).map_err(ClientError::Usage)?,
        };
        // The authority has its own keys under these names.
        match ["ca", "secrets"].contains(&owner.name.to_ascii_lowercase().as_str()) {
            true => Err(ClientError::Usage(format!("the name \"{}\" is taken: choose another one", owner.name))),
            false => Ok(owner),
        }
    }
}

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

fn check_authority(layout: &Layout) -> Result<(), ClientError> {
    if layout.authority().path("ca", "key").exists() && layout.node_config().exists() {
        return Ok(());
    }
    refuse(format!(
        "there is no authority in {}: run this as root on the machine of `holdfast init`, or copy that directory to \
         another node",
        layout.setup().display()
    ))
}

/// The guest mounts the volumes that this machine has mount points for.
pub fn invite<'a>(layout: &'a Layout, guest: &'a Guest, operator: &'a dyn Operator) -> Work<'a, Invitation> {
    Box::pin(async move {
        let owner = guest.identity()?;
        check_authority(layout)?;
        let _lock = layout.lock()?;
        let (own, peers) = layout.nodes()?;
        if is_loopback(&own.host) {
            let addr = &own.addr;
            return refuse(format!("no other machine can reach the loopback address {addr}: {}", summary::NEW_ADDRESS));
        }
        let config = layout.cluster()?;
        let volumes = volumes(&MetaClient::connect(config.clone()).await?).await?;
        let mounted: Vec<_> = volumes.iter().filter(|volume| layout.mount_point(&volume.name).exists()).collect();
        mounted.iter().try_for_each(|volume| bucket::check_shared(layout, volume))?;
        let leader = leader(&config).await?;
        let members = members(&leader)?;
        let node = match guest {
            Guest::Node(given) => Some(note_node(layout, given, &members, peers)?),
            Guest::Client(_) => None,
        };
        let mut invitation = Invitation::issue(layout, &owner, node.as_ref())?;
        invitation.cluster = members.into_iter().map(|member| member.addr).collect();
        invitation.volumes = mounted.iter().map(|volume| volume.name.clone()).collect();
        invitation.key_files = layout.key_files()?;
        if node.is_none() {
            invitation.key_files.remove(BACKUP_KEY_VARIABLE);
            if leader.enforced {
                operator.remark(&format!("grants are enforced: run `holdfast access grant VOLUME {}`", owner.name));
            }
        }
        Ok(invitation)
    })
}

/// Gives the node its id, and adds it to this machine's lists. So this machine finds the cluster without its own disk.
fn note_node(layout: &Layout, given: &str, members: &[Node], peers: Vec<Node>) -> Result<Node, ClientError> {
    let mut nodes = members.to_vec();
    nodes.extend(
        peers.into_iter().filter(|peer| members.iter().all(|member| member.id != peer.id && member.addr != peer.addr)),
    );
    let next_id = nodes.iter().map(|node| node.id).max().unwrap_or(0) + 1;
    let mut node = Node::known(given, next_id)?;
    if is_loopback(&node.host) {
        return refuse(format!("{given} is a loopback address: name the machine as the others reach it"));
    }
    match nodes.iter().find(|known| known.addr == node.addr) {
        Some(known) => node.id = known.id,
        None => nodes.push(node.clone()),
    }
    layout.set_nodes(&nodes, None)?;
    Ok(node)
}

/// Shuts the guest out, whether it has joined or not. Its next invitation has a new key.
pub fn revoke<'a>(layout: &'a Layout, guest: &'a Guest) -> Work<'a> {
    Box::pin(async move {
        let owner = guest.identity()?;
        check_authority(layout)?;
        let _lock = layout.lock()?;
        let authority = layout.authority();
        if !authority.owners()?.contains(&owner) {
            return refuse(format!(
                "{} has no invitation of {owner}: `holdfast cert list` shows what is in use or revoked",
                layout.setup().display()
            ));
        }
        let [key, certificate] = ["key", "pem"].map(|kind| authority.path(&owner.name, kind));
        let key_id = certificate::key_id(&authority::read(&certificate)?).unwrap_or_default();
        revoke_key(&layout.cluster()?, pb::Revocation { key_id, identity: owner.to_string() }, false).await?;
        if owner.role == Role::Node {
            let (_, mut peers) = layout.nodes()?;
            peers.retain(|peer| peer.host != owner.name);
            layout.set_nodes(&peers, Some(&owner.name))?;
        }
        let mut files = [key, certificate].into_iter().filter(|file| file.exists());
        files.try_for_each(|file| std::fs::remove_file(&file).map_err(|error| failed(&file, &error)))
    })
}
