//! `invite --revoke`: shuts a machine out by its name. The cluster knows its keys, so the authority may be an old copy,
//! or absent. The command says where that knowledge ends.

use super::cluster::{leader, members, remove_member};
use super::{Guest, Layout, Revoke, Work, refuse, summary};
use crate::installation::authority;
use crate::{Operator, machines};
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::credentials::certificate::{self, Identity, Role};
use holdfast_meta::admin::{certificates, cluster_status, revoke_key};
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb::{self, MachineChange};
use std::collections::BTreeSet;

/// Shuts the guest out, whether it has joined or not. Its next invitation has a new key. False: it was shut out before.
pub fn revoke<'a>(layout: &'a Layout, guest: &'a Guest, options: Revoke, operator: &'a dyn Operator) -> Work<'a, bool> {
    Box::pin(async move {
        let owner = guest.identity()?;
        let identity = owner.to_string();
        let config = layout.cluster()?;
        let _lock = layout.lock()?;
        let leader = leader(&config).await?;
        let machine = machines::get(&config, &identity).await?;
        let issued = issued_key(layout, &owner);
        let mut key_ids = seen_keys(&config, &owner).await?;
        key_ids.extend(issued.clone());
        let was_member = end_membership(layout, &leader, &owner, options, operator).await?;
        let covers_unknown_keys = owner.role != Role::Node;
        let is_recorded = machine.was_revoked || !machine.keys.is_empty();
        if key_ids.is_empty() && !is_recorded && !(options.is_forced && covers_unknown_keys) {
            if was_member {
                return refuse(format!(
                    "the node is removed, but its key is still valid, because the cluster has no record of it: pass \
                     the certificate of {owner} from the authority's directory to `holdfast cert revoke`"
                ));
            }
            let advice = match covers_unknown_keys {
                true => "check the name; if version 0.7 has invited it, add --force",
                false => "`holdfast cert list` shows what is in use",
            };
            return refuse(format!(
                "nothing was revoked: there is no invitation of {owner} here or in the cluster: {advice}"
            ));
        }
        machines::change(&config, machines::op(MachineChange::Revoke, &identity, "")).await?;
        for key_id in key_ids {
            revoke_key(&config, pb::Revocation { key_id, identity: identity.clone() }, false).await?;
        }
        if !covers_unknown_keys && !is_recorded {
            operator.remark(&format!(
                "warning: {owner} was invited below feature level 7, so only its keys that are connected or in this \
                 copy of the authority are revoked: repeat this command with each other copy"
            ));
        }
        forget_node(layout, &owner)?;
        let files = ["key", "pem"].map(|kind| layout.authority().path(&owner.name, kind));
        for file in files.into_iter().filter(|file| issued.is_some() && file.exists()) {
            std::fs::remove_file(&file).context(file.display())?;
        }
        Ok(was_member || issued.is_some() || !machine.was_revoked || !machine.keys.is_empty())
    })
}

/// The owner's key in this machine's copy of the authority.
fn issued_key(layout: &Layout, owner: &Identity) -> Option<String> {
    let issued = authority::read(&layout.authority().path(&owner.name, "pem")).ok()?;
    certificate::key_id(&issued).filter(|_| Identity::of(&issued).as_ref() == Ok(owner))
}

/// The owner's keys that are connected now, or revoked already.
async fn seen_keys(config: &MetaConfig, owner: &Identity) -> Result<BTreeSet<String>, ClientError> {
    let pb::ListCertificatesReply { used, revoked } = certificates(config).await?;
    let identity = owner.to_string();
    let mut keys: BTreeSet<_> = used.into_iter().filter(|key| key.identity == identity).map(|key| key.key_id).collect();
    keys.extend(revoked.into_iter().filter(|key| key.identity == identity).map(|key| key.key_id));
    if owner.role == Role::Node {
        let nodes = cluster_status(config).await.into_iter().flat_map(|view| view.status);
        keys.extend(nodes.filter(|node| node.addr.starts_with(&format!("{}:", owner.name))).map(|node| node.key_id));
    }
    Ok(keys)
}

/// Returns whether the owner was a member.
async fn end_membership(
    layout: &Layout,
    leader: &pb::NodeStatus,
    owner: &Identity,
    options: Revoke,
    operator: &dyn Operator,
) -> Result<bool, ClientError> {
    let mut members = members(leader)?;
    members.retain(|member| member.identity() == *owner);
    let member = match &members[..] {
        [] => return Ok(false),
        [member] => member,
        _ => return refuse(format!("several nodes share the certificate of {owner}: use `holdfast cluster remove`")),
    };
    if layout.node_config().exists() && layout.nodes()?.0.id == member.id {
        return refuse(format!("{} is this machine: `holdfast leave` removes it", member.host));
    }
    if !options.removes_node {
        return refuse(format!(
            "{} is node {}: --remove takes it out of the cluster, and revokes it",
            member.host, member.id
        ));
    }
    let leader = remove_member(&layout.cluster()?, member.id).await?;
    operator.tell(&format!("Node {} is removed. {}", member.id, summary::availability(&leader)));
    forget_node(layout, owner).map(|()| true)
}

fn forget_node(layout: &Layout, owner: &Identity) -> Result<(), ClientError> {
    if owner.role != Role::Node || !layout.node_config().exists() {
        return Ok(());
    }
    let (_, mut peers) = layout.nodes()?;
    peers.retain(|peer| peer.host != owner.name);
    layout.set_nodes(&peers, Some(&owner.name))
}
