//! Pure: what the nodes say of themselves, as JSON and as warnings. The command line and the page show the same.

use crate::net::tls;
use crate::status::clusters;
use crate::status::findings::{self, Finding, Kind};
use crate::status::sickness::Sickness;
use holdfast_proto::pb;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// With this header, a node passes a query for its status on to the member with that id.
pub const MEMBER_HEADER: &str = "holdfast-member";

/// A node, and its answer.
#[derive(Clone, Debug)]
pub struct NodeView {
    pub addr: String,
    pub status: Result<pb::NodeStatus, NodeError>,
}

/// Why there is no status of a node. The message follows the node's address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    /// It does not answer, or refuses the connection.
    #[error("{0}")]
    Unreachable(String),
    /// One side has refused the other's certificate, or does not speak TLS.
    #[error("{0}")]
    Tls(String),
    /// It does not serve the user of this process.
    #[error("{0}")]
    OtherUser(String),
    #[error("could not be asked, because this machine is overloaded")]
    Starved,
    /// With the id of its cluster.
    #[error("belongs to another cluster ({0}); correct META, or the node's data directory")]
    OtherCluster(String),
    /// With `NodeStatus.dispute`.
    #[error("belongs to another cluster: it {0}")]
    Disputed(String),
}

/// The leader. If two nodes claim to lead, the higher term is right.
pub fn leader_of(views: &[NodeView]) -> Option<&pb::NodeStatus> {
    let leads = |status: &&pb::NodeStatus| status.role == "leader";
    views.iter().filter_map(|view| view.status.as_ref().ok()).filter(leads).max_by_key(|status| status.term)
}

/// How many of the leader's log entries the node has not applied and synced yet.
pub fn lag(node: &pb::NodeStatus, leader: Option<&pb::NodeStatus>) -> Option<u64> {
    leader.map(|leader| leader.last_log.saturating_sub(position(node)))
}

/// The last log entry that a node has applied and synced.
pub fn position(node: &pb::NodeStatus) -> u64 {
    node.applied.min(node.synced.unwrap_or_default())
}

/// Whether a node says that it cannot do its work.
pub fn is_sick(node: &pb::NodeStatus) -> bool {
    node.members.iter().any(|member| member.id == node.id && !member.sickness.is_empty())
}

/// The members that cannot do their work. A node that answers speaks for itself. For a silent one, the others repeat
/// its last report.
pub fn sick_members(views: &[NodeView]) -> BTreeMap<u64, Sickness> {
    let nodes = || views.iter().filter_map(|view| view.status.as_ref().ok());
    let reports = nodes().flat_map(|node| {
        let counts = move |member: &&pb::Member| member.id == node.id || nodes().all(|other| other.id != member.id);
        node.members.iter().filter(counts)
    });
    reports.filter_map(|member| Some((member.id, Sickness::of_code(&member.sickness)?))).collect()
}

/// What a timeout must allow for the disks of a majority that needs this long for a sync.
pub fn time_for_syncs(quorum_sync_ms: u32) -> Duration {
    /// An election, and then a change. The simulation checks this bound (tests/sim/progress.rs).
    const SYNCS_MAX: u32 = 10;
    Duration::from_millis(quorum_sync_ms.into()) * SYNCS_MAX
}

/// The node's state by the leader's word: voter, learner, joining, returning or leaving. None if no leader knows it.
pub fn membership(id: Option<u64>, leader: Option<&pb::NodeStatus>) -> Option<&str> {
    let member = leader?.members.iter().find(|member| Some(member.id) == id)?;
    Some(member.state.as_str())
}

/// The id that the members have for an address.
pub fn id_of(addr: &str, views: &[NodeView]) -> Option<u64> {
    let statuses = views.iter().filter_map(|view| view.status.as_ref().ok());
    statuses.flat_map(|status| &status.members).find(|member| member.addr == addr).map(|member| member.id)
}

pub fn as_json(views: &[NodeView]) -> Value {
    let leader = leader_of(views);
    let sick = sick_members(views);
    let sickness = |id: Option<u64>| Some(sick.get(&id?)?.code());
    let node = |view: &NodeView| match &view.status {
        Ok(node) => json!({
            "id": node.id,
            "addr": node.addr,
            "role": node.role,
            "member": membership(Some(node.id), leader),
            "term": node.term,
            "last_log": node.last_log,
            "committed": node.committed,
            "applied": node.applied,
            "synced": node.synced,
            "sync_ms": node.sync_ms,
            "image": node.image,
            "checkpoint": node.checkpoint,
            "checkpoint_bytes": node.checkpoint_bytes,
            "log_bytes": node.log_bytes,
            "purged": node.purged,
            "free_bytes": node.free_bytes,
            "tight": node.tight,
            "lag": lag(node, leader),
            "sessions": node.sessions,
            "ready": node.ready,
            "unready": Some(&node.unready).filter(|reason| !reason.is_empty()),
            "unfit": Some(&node.unfit).filter(|reason| !reason.is_empty()),
            "sickness": sickness(Some(node.id)),
            "clock_ahead_ms": node.clock_ahead_ms,
            "certificate_ends": Some(node.certificate_ends).filter(|ends| *ends != 0).map(tls::day),
            "client_certificates_ending": node.ending.iter().map(certificate_as_json).collect::<Vec<_>>(),
            "reachable": true,
            "version": node.version,
            "level": node.level,
        }),
        Err(error) => json!({
            "id": id_of(&view.addr, views),
            "addr": view.addr,
            "role": "unreachable",
            "member": membership(id_of(&view.addr, views), leader),
            "ready": false,
            "reachable": false,
            "other_cluster": clusters::is_stranger(view),
            "sickness": sickness(id_of(&view.addr, views)),
            "error": error.to_string(),
        }),
    };
    json!({
        "cluster": leader.map(|leader| leader.cluster.clone()),
        "leader": leader.map(|leader| leader.id),
        "term": leader.map(|leader| leader.term),
        "access_enforced": leader.map(|leader| leader.enforced),
        "nodes": views.iter().map(node).collect::<Vec<_>>(),
    })
}

pub fn certificate_as_json(used: &pb::UsedCertificate) -> Value {
    json!({
        "key_id": used.key_id,
        "identity": used.identity,
        "until": tls::day(used.ends),
        "addresses": used.addresses,
        "address_count": used.address_count,
    })
}

/// The machines that use a certificate.
pub fn users(used: &pb::UsedCertificate) -> String {
    match (used.address_count as usize).saturating_sub(used.addresses.len()) {
        0 => used.addresses.join(", "),
        more => format!("{} and {more} more", used.addresses.join(", ")),
    }
}

/// Says why applications get ENOSPC although the volumes have room: the voters with free space are no majority.
pub fn no_room(views: &[NodeView]) -> Option<String> {
    findings::cluster::no_room(views).as_ref().map(Finding::line)
}

/// Warnings for the operator, one per line.
pub fn notes(views: &[NodeView], now: u64) -> Vec<String> {
    // The node's own words include what to do.
    let line = |finding: Finding| if finding.kind == Kind::NodeUnfit { finding.problem } else { finding.line() };
    findings::cluster::warnings(views, now).into_iter().map(line).collect()
}
