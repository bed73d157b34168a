//! `invite`: issues the invitation of one machine. A new node becomes a member only when it joins.

use super::cluster::{leader, members, volumes};
use super::grants::Grants;
use super::keys::{Keys, Kind};
use super::options::BACKUP_KEY_VARIABLE;
use super::{Guest, Invitation, Invite, Layout, Work, bucket, proxy, refuse, summary};
use crate::installation::authority;
use crate::installation::setup::nodes::{Node, is_loopback};
use crate::{Operator, machines, time};
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::certificate::Identity;
use holdfast_daemon::credentials::token::proxy_host;
use holdfast_meta::MetaClient;
use holdfast_proto::pb::{self, MachineChange};
use std::time::Duration;

const LIFETIME_S: u32 = 86_400;
/// Followers need up to half of this to accept the new key of a revoked name.
const FOLLOWERS_DELAY: Duration = Duration::from_millis(600);

fn check_authority(layout: &Layout, owner: &Identity) -> Result<(), ClientError> {
    if !layout.has_authority() || !layout.node_config().exists() {
        return refuse(format!(
            "there is no authority in {}: run this as root on the machine of `holdfast init`, or copy that directory \
             to another node",
            layout.setup().display()
        ));
    }
    match layout.authority().owners()?.iter().find(|other| other.name == owner.name && other.role != owner.role) {
        Some(other) => {
            Err(ClientError::Usage(format!("the name belongs to {other}: revoke that, or choose another name")))
        }
        None => Ok(()),
    }
}

/// A node mounts the volumes that this machine has mount points for, and a client those that it is granted.
pub fn invite<'a>(
    layout: &'a Layout,
    guest: &'a Guest,
    options: Invite,
    operator: &'a dyn Operator,
) -> Work<'a, Invitation> {
    Box::pin(async move {
        let owner = guest.identity()?;
        check_authority(layout, &owner)?;
        let _lock = layout.lock()?;
        let (own, peers) = layout.nodes()?;
        if is_loopback(&own.host) {
            let addr = &own.addr;
            return refuse(format!("no other machine can reach the loopback address {addr}: {}", summary::NEW_ADDRESS));
        }
        let config = layout.cluster()?;
        let volumes = volumes(&MetaClient::connect(config.clone()).await?).await?;
        let grants = match guest {
            Guest::Node(_) => None,
            Guest::Client(name) => Some(Grants::of(&config, name).await?),
        };
        let mut mounted = match &grants {
            Some(grants) => grants.choose(layout, &options.scope, &volumes)?,
            None => volumes.iter().filter(|volume| layout.mount_point(&volume.name).exists()).collect(),
        };
        if proxy_host(&owner).is_some() {
            mounted.retain(|volume| {
                proxy::obstacle(volume).inspect(|why| operator.remark(&format!("note: {why}"))).is_none()
            });
        }
        mounted.iter().try_for_each(|volume| bucket::check_shared(layout, volume))?;
        let members = members(&leader(&config).await?)?;
        let node = match guest {
            Guest::Node(given) => Some(note_node(layout, given, &members, peers)?),
            Guest::Client(_) => None,
        };
        let mounted: Vec<_> = mounted.iter().map(|volume| volume.name.clone()).collect();
        if let Some(grants) = &grants {
            grants.give(&config, &options.scope, &mounted, operator).await?;
        }
        let now = time::now();
        let lifetime_s = options.lifetime_s.unwrap_or(LIFETIME_S);
        register_key(layout, &owner, lifetime_s).await?;
        let mut invitation = Invitation::issue(layout, &owner, node.as_ref())?;
        invitation.cluster = members.into_iter().map(|member| member.addr).collect();
        invitation.volumes = mounted;
        invitation.expires = (lifetime_s > 0).then(|| now + i64::from(lifetime_s));
        name_key_files(layout, &mut invitation, &volumes)?;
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

/// Makes a new key for the guest, and records it in the cluster. `lifetime_s`: until it expires unused; 0: never.
async fn register_key(layout: &Layout, owner: &Identity, lifetime_s: u32) -> Result<(), ClientError> {
    let config = layout.cluster()?;
    let machine = machines::get(&config, &owner.to_string()).await?;
    // The cluster learns of the key first. Otherwise a kill could leave a key without a deadline.
    let key = authority::new_key()?;
    let op = machines::op(MachineChange::Invite, &machine.identity, &authority::id_of(&key).unwrap_or_default());
    machines::change(&config, pb::ChangeMachineOp { lifetime_s, ..op }).await?;
    authority::write(&layout.authority().path(&owner.name, "key"), &key.serialize_pem(), authority::PRIVATE)?;
    if machine.was_revoked {
        tokio::time::sleep(FOLLOWERS_DELAY).await;
    }
    Ok(())
}

/// Tells the guest where this machine has its keys. A client needs none for backups.
fn name_key_files(
    layout: &Layout,
    invitation: &mut Invitation,
    volumes: &[pb::VolumeSettings],
) -> Result<(), ClientError> {
    let keys = Keys::of(layout, &[])?;
    invitation.key_files = layout.key_files()?;
    if invitation.node.is_none() {
        invitation.key_files.remove(BACKUP_KEY_VARIABLE);
    }
    for volume in volumes {
        let path = |kind| keys.find(volume, kind).unwrap_or_default().map(|file| file.display().to_string());
        invitation.key_paths.extend(path(Kind::Data).filter(|_| invitation.volumes.contains(&volume.name)));
        invitation.key_paths.extend(path(Kind::Backup).filter(|_| invitation.node.is_some()));
    }
    Ok(())
}
