//! `join`: makes this machine a node or a client of a cluster. Nothing is changed before the machine has reached the
//! cluster and its buckets.

use super::invitation::InvitedNode;
use super::invite::{leader, members, volumes};
use super::services::{self, Waiting};
use super::{Invitation, Layout, Service, Services, Work, bucket, refuse, summary};
use crate::Operator;
use crate::setup::nodes::Node;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_meta::admin::{Change, change};
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb;

/// Log entries that a learner may lack under load.
const LAG_MAX: u64 = 500;

/// Returns when the volumes are mounted, and a node has the metadata.
pub fn join<'a>(
    layout: &'a Layout,
    invitation: &'a Invitation,
    services: &'a mut dyn Services,
    operator: &'a dyn Operator,
) -> Work<'a> {
    Box::pin(async move {
        let is_repeated = layout.has_key_of(invitation)?;
        if !is_repeated {
            layout.check_unused("a machine belongs to one cluster")?;
        }
        invitation.check_key_files()?;
        invitation.volumes.iter().try_for_each(|volume| services::check_mount_point(layout, services, volume))?;
        let config = invitation.config()?;
        check_buckets(&config, invitation).await?;
        let mut leader = leader(&config).await?;
        let mut nodes = members(&leader)?;
        if let Some(own) = &invitation.node {
            nodes.extend(new_member(&leader, own, is_repeated)?);
        }

        let _lock = layout.lock()?;
        layout.write(invitation, &nodes)?;
        if let Some(own) = &invitation.node {
            leader = become_member(&config, own, services, operator).await?;
            services.start(&Service::Upkeep)?;
        }
        for volume in &invitation.volumes {
            services::mount(services, volume, operator).await?;
            operator.tell(&summary::mounted(layout, volume));
        }
        operator.tell(&summary::availability(&leader));
        if invitation.node.is_none() && nodes.len() == 1 {
            operator.tell(
                "When more nodes have joined, repeat this command, so that this machine can boot without the first.",
            );
        }
        Ok(())
    })
}

/// A node needs all buckets, because it makes backups.
async fn check_buckets(config: &MetaConfig, invitation: &Invitation) -> Result<(), ClientError> {
    let advice = "this machine must find the nodes in DNS or /etc/hosts, and reach their port";
    let unreached = |error| ClientError::Unavailable(format!("nothing was changed: {error}; {advice}"));
    let meta = MetaClient::connect(config.clone()).await.map_err(unreached)?;
    let mut names = std::collections::BTreeSet::from_iter(invitation.volumes.iter().cloned());
    if invitation.node.is_some() {
        names.extend(volumes(&meta).await?.into_iter().map(|volume| volume.name));
    }
    for name in names {
        bucket::check_reachable(&meta.settings(&name).await?).await?;
    }
    Ok(())
}

/// None: the cluster knows this node already, perhaps with a disk that is lost.
fn new_member(leader: &pb::NodeStatus, own: &InvitedNode, is_repeated: bool) -> Result<Option<Node>, ClientError> {
    let InvitedNode { id, addr, .. } = own;
    match leader.members.iter().find(|member| member.id == *id || member.addr == *addr) {
        None => Node::known(addr, *id).map(Some),
        Some(member) if (member.id, &member.addr) != (*id, addr) => refuse(format!(
            "nothing was changed: node {} is at {} by now: make a new invitation",
            member.id, member.addr
        )),
        Some(member) if member.answers && !is_repeated => {
            refuse(format!("nothing was changed: this invitation is in use at {addr}: each machine needs its own"))
        }
        Some(_) => Ok(None),
    }
}

/// Returns the status of the leader.
async fn become_member(
    config: &MetaConfig,
    InvitedNode { id, addr, .. }: &InvitedNode,
    services: &mut dyn Services,
    operator: &dyn Operator,
) -> Result<pb::NodeStatus, ClientError> {
    change(config, Change::AddNode { id: *id, addr: addr.clone() }).await?;
    services.start(&Service::Node)?;
    let mut waiting = Waiting::new(Service::Node, operator);
    loop {
        let reason = match leader(config).await.map(|leader| (role(&leader, *id), leader)) {
            Ok((Ok(role), leader)) => {
                operator.tell(&format!("This machine is node {id}, {role}."));
                return Ok(leader);
            }
            Ok((Err(reason), _)) => reason,
            Err(error) => error.to_string(),
        };
        waiting.pause(services, reason).await?;
    }
}

/// What the node has become. Err: what it still waits for.
fn role(leader: &pb::NodeStatus, id: u64) -> Result<&'static str, String> {
    let own = leader.members.iter().find(|member| member.id == id).ok_or("this node is no member")?;
    let is_second =
        summary::voters_count(leader) == 1 && leader.members.iter().filter(|member| member.answers).count() == 2;
    match own.state.as_str() {
        _ if !own.answers => Err(format!("the leader does not reach this machine at {}", own.addr)),
        "voter" if own.matched + LAG_MAX >= leader.last_log => Ok("and votes"),
        "learner" if is_second && own.matched > 0 && own.matched + LAG_MAX >= leader.last_log => {
            Ok("and has a copy of the metadata. It votes when a third node has joined")
        }
        state => Err(format!("this node is {state}, and has {} log entries", own.matched)),
    }
}
