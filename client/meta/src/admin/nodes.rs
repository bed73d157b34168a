//! Calls to single nodes: their status, from which the leader is known, checkpoints, and the transfer of leadership.

use crate::config::MetaConfig;
use crate::connection::known::Known;
use crate::renewal;
use crate::transport::channel::{self, AttachError, TLS_FAILS, describe, refused};
use futures::future::join_all;
use holdfast_common::error::ClientError;
use holdfast_daemon::net::resolver;
use holdfast_daemon::net::timeout::{self, Elapsed};
use holdfast_daemon::status::clusters::{self, Claim};
use holdfast_daemon::status::nodes::{MEMBER_HEADER, id_of};
use holdfast_proto::pb;
use holdfast_proto::pb::admin_client::AdminClient;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tonic::transport::Channel;
use tonic::{Request, Response};

const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// For the first lookup of a name. The resolver of glibc waits 5 s for a dead name server before it asks the next.
const DNS_TIMEOUT: Duration = Duration::from_secs(12);
/// A checkpoint takes as long as the state needs. It is waited for until the node is silent for this long.
const CHECKPOINT_SILENCE: Duration = Duration::from_secs(60);
const CHECKPOINT_POLL: Duration = Duration::from_secs(1);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
/// A transfer waits so long for an election that is under way.
const ELECTION_WAIT: Duration = Duration::from_secs(3);
const ELECTION_POLL: Duration = Duration::from_millis(200);

pub use holdfast_daemon::status::nodes::{NodeError, NodeView, leader_of};

pub type Admin = AdminClient<Channel>;

/// A channel to one node's admin service.
pub async fn connect(config: &MetaConfig, addr: &str) -> Result<Admin, String> {
    let channel = renewal::connect(addr, config).await;
    channel.map(AdminClient::new).map_err(|error| error.to_string())
}

async fn ask(config: &MetaConfig, addr: &str) -> Result<pb::NodeStatus, NodeError> {
    ask_through(config, addr, None).await
}

/// The status of the node at `addr`, or of another `member` that this node asks.
async fn ask_through(config: &MetaConfig, addr: &str, member: Option<u64>) -> Result<pb::NodeStatus, NodeError> {
    if tokio::time::timeout(DNS_TIMEOUT, resolver::resolve(addr)).await.is_err() {
        return Err(NodeError::Unreachable(channel::why_silent(addr).to_string()));
    }
    let asked = async {
        let mut admin = AdminClient::new(renewal::connect(addr, config).await?);
        let mut request = Request::new(pb::NodeStatusQuery {});
        if let Some(id) = member {
            request.metadata_mut().insert(MEMBER_HEADER, id.into());
        }
        admin.status(request).await.map(Response::into_inner).map_err(|status| refused(&status))
    };
    let error = match timeout::while_running(STATUS_TIMEOUT, asked).await {
        Ok(Ok(status)) => return Ok(status),
        Ok(Err(error)) => error,
        Err(Elapsed::Starved) => return Err(NodeError::Starved),
        Err(_) => AttachError::Silent,
    };
    channel::note_failure(addr, &error);
    Err(match error {
        AttachError::OtherUser => NodeError::OtherUser(error.to_string()),
        AttachError::Tls(why) => NodeError::Tls(why),
        _ => NodeError::Unreachable(error.to_string()),
    })
}

/// As `cluster_status`, also behind a load balancer: members whose own addresses do not answer are asked through it.
/// The result is for display, because calls to those addresses would still fail.
pub async fn cluster_overview(config: &MetaConfig) -> Vec<NodeView> {
    let views = cluster_status(config).await;
    let is_balancer = |view: &&NodeView| view.status.is_ok() && id_of(&view.addr, &views).is_none();
    let Some(balancer) = views.iter().find(is_balancer) else { return views };
    let complete = async |view: &NodeView| {
        let is_silent = view.status.is_err() && !clusters::is_stranger(view);
        let Some(id) = id_of(&view.addr, &views).filter(|_| is_silent) else { return view.clone() };
        match ask_through(config, &balancer.addr, Some(id)).await {
            Ok(status) => NodeView { addr: view.addr.clone(), status: Ok(status) },
            Err(_) => view.clone(),
        }
    };
    tidy(join_all(views.iter().map(complete)).await)
}

/// Asks all nodes of the configuration at once, then the nodes that they name. Lists a node with two addresses only
/// once. Nodes of another cluster have an error in place of their status.
pub async fn cluster_status(config: &MetaConfig) -> Vec<NodeView> {
    let memory = Known::of(config);
    let mut views = ask_all(config, config.nodes.clone()).await;
    let known = memory.get();
    let ours = if known.id.is_empty() { chosen(&views) } else { Some(known.id) };
    loop {
        clusters::mark_strangers(&mut views, ours.as_deref());
        let statuses = || views.iter().filter_map(|view| view.status.as_ref().ok());
        let is_new = |addr: &String| views.iter().all(|view| view.addr != *addr);
        let silent = statuses().flat_map(|node| &node.members).filter(|m| statuses().all(|node| node.id != m.id));
        let mut new: BTreeSet<String> = silent.map(|member| member.addr.clone()).filter(is_new).collect();
        if new.is_empty() && leader_of(&views).is_none() {
            // All nodes of the configuration may have been replaced since this process began.
            new = known.members.iter().filter(|addr| is_new(addr)).cloned().collect();
        }
        if new.is_empty() {
            break;
        }
        views.extend(ask_all(config, new).await);
    }
    if let Some(leader) = leader_of(&views) {
        let voters = leader.members.iter().filter(|member| member.voter);
        memory.follow(&leader.cluster, &voters.map(|member| member.addr.clone()).collect::<Vec<_>>());
    }
    tidy(views)
}

async fn ask_all(config: &MetaConfig, addrs: impl IntoIterator<Item = String>) -> Vec<NodeView> {
    join_all(addrs.into_iter().map(|addr| async move { NodeView { status: ask(config, &addr).await, addr } })).await
}

/// The cluster that the nodes of the configuration stand for.
fn chosen(views: &[NodeView]) -> Option<String> {
    let claim = |node: &pb::NodeStatus| Claim {
        cluster: node.cluster.clone(),
        voters_count: node.members.iter().filter(|member| member.voter).count(),
    };
    let nodes = views.iter().filter_map(|view| view.status.as_ref().ok()).filter(|node| node.dispute.is_empty());
    clusters::choose(&nodes.map(claim).collect::<Vec<_>>()).map(str::to_owned)
}

/// Makes the node at `addr` write a checkpoint. `show` gets the node's status every second.
///
/// # Errors
/// The reason why it made none.
pub async fn make_checkpoint(
    config: &MetaConfig,
    addr: &str,
    show: impl Fn(&pb::NodeStatus),
) -> Result<pb::CheckpointReply, String> {
    let asked = async {
        let mut admin = connect(config, addr).await?;
        let answer = admin.checkpoint(pb::CheckpointRequest {}).await.map_err(|status| refused(&status).to_string())?;
        Ok(answer.into_inner())
    };
    let silence = async {
        let mut heard = Instant::now();
        while heard.elapsed() < CHECKPOINT_SILENCE {
            tokio::time::sleep(CHECKPOINT_POLL).await;
            if let Ok(status) = ask(config, addr).await {
                show(&status);
                heard = Instant::now();
            }
        }
    };
    tokio::select! {
        made = asked => made,
        () = silence => Err("does not answer".to_owned()),
    }
}

/// One row per node, sorted by id. Unreachable addresses come last.
fn tidy(mut views: Vec<NodeView>) -> Vec<NodeView> {
    let mut seen = BTreeSet::new();
    views.retain(|view| view.status.as_ref().map_or(true, |status| seen.insert(status.id)));
    views.sort_by_key(|view| (view.status.as_ref().map_or(u64::MAX, |status| status.id), view.addr.clone()));
    views
}

/// Moves leadership to node `to` (0: the one with the longest log). Returns the new leader's id.
///
/// # Errors
/// Unavailable, if there is no leader; Failed, if it refuses.
pub async fn transfer_leader(config: &MetaConfig, to: u64) -> Result<u64, ClientError> {
    let views = status_after_election(config).await;
    let view = leading_view(&views)?;
    let failed = |why: String| ClientError::Failed(format!("{} does not hand over: {why}", view.addr));
    let asked = async {
        let mut admin = connect(config, &view.addr).await?;
        let request = pb::TransferLeaderRequest { to };
        let reply = admin.transfer_leader(request).await.map_err(|status| describe(&status))?;
        Ok(reply.into_inner().leader)
    };
    let answer = tokio::time::timeout(TRANSFER_TIMEOUT + time_for_slow_disks(&views), asked).await;
    let why = match answer.unwrap_or_else(|_| Err("does not answer".to_owned())) {
        Ok(leader) => return Ok(leader),
        Err(why) => why,
    };
    // A leader whose disk hangs cannot record its successor, so it never learns that it has one.
    let before = leader_of(&views).map(|leader| leader.id);
    let now = leader_of(&status_after_election(config).await).map(|leader| leader.id);
    now.filter(|now| Some(*now) != before && (to == 0 || to == *now)).ok_or_else(|| failed(why))
}

/// As `cluster_status`, but waits a moment for a leader if any node answers.
async fn status_after_election(config: &MetaConfig) -> Vec<NodeView> {
    let started = Instant::now();
    loop {
        let views = cluster_status(config).await;
        let is_electing = leader_of(&views).is_none() && views.iter().any(|view| view.status.is_ok());
        if !is_electing || started.elapsed() >= ELECTION_WAIT {
            return views;
        }
        tokio::time::sleep(ELECTION_POLL).await;
    }
}

pub(super) fn leading_view(views: &[NodeView]) -> Result<&NodeView, ClientError> {
    let leads = |view: &&NodeView| {
        leader_of(views).is_some_and(|leader| view.status.as_ref().is_ok_and(|status| status.id == leader.id))
    };
    views.iter().find(leads).ok_or_else(|| match refusal_of_user(views) {
        Some(why) => ClientError::Failed(why),
        None => ClientError::Unavailable(no_leader(views)),
    })
}

/// Says so if a node does not serve the user of this process. Waiting does not help then.
pub fn refusal_of_user(views: &[NodeView]) -> Option<String> {
    views.iter().find_map(|view| match &view.status {
        Err(NodeError::OtherUser(refusal)) => Some(format!("{} {refusal}", view.addr)),
        _ => None,
    })
}

pub(super) fn fails_tls_everywhere(views: &[NodeView]) -> bool {
    views.iter().all(|view| matches!(view.status, Err(NodeError::Tls(_))))
}

pub(super) fn time_for_slow_disks(views: &[NodeView]) -> Duration {
    let reports = views.iter().filter_map(|view| Some(view.status.as_ref().ok()?.quorum_sync_ms));
    holdfast_daemon::status::nodes::time_for_syncs(reports.max().unwrap_or(0))
}

/// Says why no leader was found.
pub fn no_leader(views: &[NodeView]) -> String {
    if let Some(why) = refusal_of_user(views) {
        return why;
    }
    let up = views.iter().filter(|view| view.status.is_ok()).count();
    if let Some(strangers) = clusters::strangers(views) {
        return format!("no leader: {up} of {} metadata nodes answer for this cluster; {strangers}", views.len());
    }
    let is_starved = |view: &NodeView| matches!(view.status, Err(NodeError::Starved));
    if views.iter().any(is_starved) {
        return "this machine is too overloaded to ask the metadata nodes: try again, or from another".to_owned();
    }
    let addrs: Vec<&str> = views.iter().map(|view| view.addr.as_str()).collect();
    let said = |view: &NodeView| Some(format!("{} {}", view.addr, view.status.as_ref().err()?));
    if let Some(all) = views.iter().map(said).collect::<Option<Vec<_>>>() {
        if let Some(why) = holdfast_daemon::process::machine::refusal() {
            return format!("{why} ({})", all.join(", "));
        }
        if fails_tls_everywhere(views) {
            return format!("{TLS_FAILS} ({})", all.join(", "));
        }
        return format!("no metadata node of {} answers; are they running? ({})", addrs.join(","), all.join(", "));
    }
    format!("no leader: {up} of {} metadata nodes answer, and a leader needs most of them", views.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn up(id: u64, role: &str, term: u64) -> NodeView {
        let status = pb::NodeStatus { id, role: role.into(), term, ..Default::default() };
        NodeView { addr: format!("n{id}:1"), status: Ok(status) }
    }

    fn down(addr: &str) -> NodeView {
        NodeView { addr: addr.into(), status: Err(NodeError::Unreachable("not reachable".into())) }
    }

    #[test]
    fn a_starved_client_blames_itself_also_if_some_nodes_have_answered() {
        let unasked = NodeView { addr: "n2:1".into(), status: Err(NodeError::Starved) };
        assert!(no_leader(&[up(1, "follower", 1), unasked]).starts_with("this machine is too overloaded"));
    }

    #[test]
    fn of_two_that_claim_to_lead_the_higher_term_is_right() {
        let views = [up(1, "leader", 4), up(2, "leader", 5), up(3, "follower", 5)];
        assert_eq!(leader_of(&views).map(|s| s.id), Some(2));
    }

    #[test]
    fn a_node_that_answers_under_two_addresses_is_one_row_and_the_unreachable_come_last() {
        let views = tidy(vec![down("x:1"), up(2, "leader", 1), up(2, "leader", 1), up(1, "follower", 1)]);
        let addrs: Vec<&str> = views.iter().map(|v| v.addr.as_str()).collect();
        assert_eq!(addrs, ["n1:1", "n2:1", "x:1"]);
    }

    #[test]
    fn without_a_leader_the_message_says_how_many_are_up() {
        assert!(
            no_leader(&[down("a:1"), down("b:1")]).contains("a:1,b:1 answers; are they running? (a:1 not reachable")
        );
        assert!(no_leader(&[down("a:1"), up(1, "candidate", 1), down("b:1")]).contains("1 of 3"));
    }
}
