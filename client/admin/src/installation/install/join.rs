//! `join`: makes this machine a node or a client of a cluster. Nothing is changed before the machine has reached the
//! cluster and its buckets, and has shown its address and its keys.

use super::cluster::{leader, members, recorded_key, volumes};
use super::invitation::{InvitedNode, der};
use super::keys::{Keys, Kind};
use super::options::BACKUP_KEY_VARIABLE;
use super::services::{self, Waiting};
use super::{Attach, Invitation, Join, Layout, Service, Services, Work, address, bucket, proxy, refuse, summary};
use crate::installation::setup::nodes::Node;
use crate::{Operator, machines, time};
use holdfast_backups::store::load_keys;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::certificate;
use holdfast_daemon::credentials::token::proxy_host;
use holdfast_meta::admin::{Change, change, revoke_key};
use holdfast_meta::config::MetaConfig;
use holdfast_meta::{MetaClient, renewal};
use holdfast_proto::pb;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Log entries that a learner may lack under load.
const LAG_MAX: u64 = 500;
/// A running node loads a new certificate within this time.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(500);

/// Returns when the volumes are mounted, and a node has the metadata.
pub fn join<'a>(
    layout: &'a Layout,
    invitation: &'a Invitation,
    options: Join,
    services: &'a mut dyn Services,
    operator: &'a dyn Operator,
) -> Work<'a> {
    Box::pin(async move {
        let is_repeated = layout.is_owner_of(invitation)?;
        if !is_repeated {
            layout.check_unused("a machine belongs to one cluster, and `holdfast leave` takes it out")?;
        }
        let config = invitation.config()?;
        if invitation.expires.is_some_and(|expires| expires <= time::now()) {
            // A refusal is likely, so it is not retried, and comes before the lock makes a directory.
            leader(&config).await.map_err(|error| explain(invitation, &error))?;
            confirm(invitation, &config).await?;
        }
        let meta = MetaClient::connect(config.clone()).await.map_err(|error| explain(invitation, &error))?;
        let mut leader = leader(&config).await?;
        let mut nodes = members(&leader)?;
        if let Some(own) = &invitation.node {
            nodes.extend(new_member(&leader, own, is_repeated)?);
            if !is_repeated && !options.any_address {
                address::check_is_own(&own.addr)?;
            }
        }
        let plan = plan(layout, &meta, invitation, &options.volumes, operator).await?;
        let is_proxy = invitation.owner().is_some_and(|owner| proxy_host(&owner).is_some());
        let mut mounts = plan.mounts.iter().filter(|_| !is_proxy);
        mounts.try_for_each(|volume| services::check_mount_point(layout, services, volume))?;

        let _lock = layout.lock()?;
        confirm(invitation, &config).await?;
        let before = if is_repeated { layout.cluster().ok() } else { None };
        layout.write(invitation, &nodes)?;
        layout.record_keys(plan.key_files)?;
        services.reload_proxies()?;
        if let Some(own) = &invitation.node {
            leader = become_member(&config, own, services, operator).await?;
            services.start(&Service::Upkeep)?;
        }
        for volume in &plan.mounts {
            if is_proxy {
                proxy::start(layout, volume, services, operator).await?;
            } else {
                services::mount(services, volume, operator).await?;
                operator.tell(&summary::mounted(layout, volume));
            }
        }
        if let Some(before) = before {
            retire_key(before, invitation).await?;
        }
        if invitation.node.is_some() {
            revoke_predecessors(&config, invitation).await?;
        }
        operator.tell(&summary::availability(&leader));
        if invitation.node.is_none() && nodes.len() == 1 {
            operator.tell("This machine learns of further nodes each night, or when you run `holdfast renew`.");
        }
        Ok(())
    })
}

/// Tells the cluster that the invitation is used.
async fn confirm(invitation: &Invitation, config: &MetaConfig) -> Result<(), ClientError> {
    let confirmed = machines::change(config, machines::own_op(pb::MachineChange::Confirm)).await;
    confirmed.map_err(|error| explain(invitation, &error))
}

/// Revokes the key that the invitation has replaced, which the earlier invitation still contains.
async fn retire_key(mut before: MetaConfig, invitation: &Invitation) -> Result<(), ClientError> {
    let Some(tls) = &mut before.tls else { return Ok(()) };
    renewal::forget_paths(tls);
    let Some(old) = der(&String::from_utf8_lossy(&tls.cert_pem)) else { return Ok(()) };
    let Some(key_id) = certificate::key_id(&old).filter(|id| Some(id) != invitation.key_id().as_ref()) else {
        return Ok(());
    };
    // The cluster does not answer a key that is revoked or has expired. One without a record may be shared.
    if !matches!(recorded_key(&before, &old).await, Ok(Some(_))) {
        return Ok(());
    }
    let began = Instant::now();
    // The cluster refuses while a running node still shows that key.
    while let Err(error) = machines::change(&before, machines::own_op(pb::MachineChange::Leave)).await {
        if began.elapsed() > RELOAD_TIMEOUT {
            return refuse(format!(
                "this machine has joined, but its old key is still valid ({error}): on a node, run `holdfast cert \
                 revoke {key_id}`"
            ));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Revokes the keys of the lost machines that this node replaces, which would otherwise remain administrators. The
/// cluster refuses that until the new node answers. Clients are left alone, because several may share a name.
async fn revoke_predecessors(config: &MetaConfig, invitation: &Invitation) -> Result<(), ClientError> {
    let (Some(owner), Some(own_key_id)) = (invitation.owner(), invitation.key_id()) else { return Ok(()) };
    let machine = machines::get(config, &owner.to_string()).await?;
    // A key with a deadline is unused or is leaving, and the leader revokes it in time.
    for key in machine.keys.into_iter().filter(|key| key.key_id != own_key_id && key.expires == 0) {
        let revocation = pb::Revocation { key_id: key.key_id, identity: machine.identity.clone() };
        if let Err(error) = revoke_key(config, revocation, false).await {
            return refuse(format!(
                "this machine has joined, but the key of the lost one is still valid ({error}): repeat the command"
            ));
        }
    }
    Ok(())
}

fn explain(invitation: &Invitation, error: &ClientError) -> ClientError {
    let advice = match invitation.expires.filter(|expires| *expires <= time::now()) {
        Some(expires) => {
            format!("unless it was used, the invitation has expired at {}: make a new one", time::show(expires))
        }
        None => "this machine needs a valid invitation, the nodes in DNS or /etc/hosts, and their port".to_owned(),
    };
    ClientError::Unavailable(format!("nothing was changed: {error}; {advice}"))
}

#[derive(Default)]
struct Plan {
    mounts: Vec<String>,
    key_files: Vec<PathBuf>,
}

/// A node needs all buckets and backup keys, because it makes backups. Only a mount needs a data key.
async fn plan(
    layout: &Layout,
    meta: &MetaClient,
    invitation: &Invitation,
    options: &Attach,
    operator: &dyn Operator,
) -> Result<Plan, ClientError> {
    let is_node = invitation.node.is_some();
    let mut keys = Keys::of(layout, &options.key_files)?;
    keys.files.extend(invitation.key_paths.iter().chain(invitation.key_files.values()).map(PathBuf::from));
    // This key is also for volumes that have no fingerprint yet.
    if let Err(error) = load_keys(invitation.key_files.get(BACKUP_KEY_VARIABLE).map(Path::new)) {
        return refuse(format!(
            "no invitation has the key of {BACKUP_KEY_VARIABLE}: copy its file here first ({error})"
        ));
    }
    let wanted = if options.without_mount { &[][..] } else { &invitation.volumes };
    let mut names: BTreeSet<String> = wanted.iter().cloned().collect();
    if is_node {
        names.extend(volumes(meta).await?.into_iter().map(|volume| volume.name));
    }
    let mut plan = Plan::default();
    for name in names {
        let volume = meta.settings(&name).await?;
        bucket::check_reachable(&volume).await?;
        if is_node {
            plan.key_files.extend(keys.find_for_upkeep(layout, &volume)?);
        }
        if !wanted.contains(&name) {
            continue;
        }
        match keys.find(&volume, Kind::Data) {
            Ok(file) => {
                plan.key_files.extend(file);
                plan.mounts.push(name);
            }
            Err(_) if is_node => operator.tell(&format!(
                "Volume {name} is not mounted, because this machine lacks its data key. A node does not need that."
            )),
            Err(error) => {
                return refuse(format!("{error}; or add --no-mount, and use `holdfast attach` for the others"));
            }
        }
    }
    Ok(plan)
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
