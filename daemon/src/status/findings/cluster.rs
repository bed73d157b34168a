//! Pure: the findings in what the nodes say of themselves.

use super::Severity::{Advice, AvailabilityAtRisk, Outage};
use super::{Command, ENFORCE_GRANTS, Finding, Kind};
use crate::net::tls;
use crate::status::clusters;
use crate::status::nodes::{self, NodeView, leader_of};
use crate::text::units::show_size;
use holdfast_proto::pb;
use std::collections::BTreeSet;

/// Log entries.
const LAG_MAX: u64 = 10_000;
const SLOW_SYNC_MS: u32 = 750;

fn running(views: &[NodeView]) -> impl Iterator<Item = &pb::NodeStatus> {
    views.iter().filter_map(|view| view.status.as_ref().ok())
}

pub fn problems(views: &[NodeView], now: u64) -> Vec<Finding> {
    let leader = leader_of(views);
    let mut found = Vec::new();
    if leader.is_none_or(|leader| !leader.ready) {
        let remedy = "start the nodes that are down, and check their network";
        found.push(Finding::new(Kind::NoLeader, Outage, "no node leads a majority, so all clients wait", remedy));
    }
    found.extend(views.iter().filter_map(|view| of_node(view, leader)));
    found.extend(running(views).filter_map(|node| cut_link(node, views)));
    found.extend(warnings(views, now));
    if running(views).map(|node| &node.version).collect::<BTreeSet<_>>().len() > 1 {
        found.push(Finding::new(
            Kind::VersionsDiffer,
            Advice,
            "the nodes run different versions",
            "finish the upgrade",
        ));
    }
    found
}

/// The problems that the table of `holdfast cluster status` does not show.
pub fn warnings(views: &[NodeView], now: u64) -> Vec<Finding> {
    let mut found = Vec::from_iter(no_room(views));
    for (id, sickness) in nodes::sick_members(views) {
        let words = sickness.words();
        let problem = format!("node {id} is sick: {}", words.cause);
        found.push(Finding::new(Kind::NodeSick, AvailabilityAtRisk, problem, words.remedy).about(id));
    }
    found.extend(running(views).filter_map(dns_failure));
    found.extend(running(views).filter_map(|node| node_certificate(node, now)));
    found.extend(client_certificates(views, now));
    for node in running(views).filter(|node| !node.unfit.is_empty()) {
        let problem = format!("node {} should not lead: {}", node.id, node.unfit);
        let remedy = "correct that on its machine";
        found.push(Finding::new(Kind::NodeUnfit, AvailabilityAtRisk, problem, remedy).about(node.id));
    }
    for node in running(views).filter(|node| node.sync_ms >= SLOW_SYNC_MS && !nodes::is_sick(node)) {
        let seconds = f64::from(node.sync_ms) / 1000.0;
        let problem = format!("node {} has a slow disk, which needs {seconds:.1} s for a sync", node.id);
        found.push(
            Finding::new(Kind::NodeDiskSlow, Advice, problem, "check its load and its IOPS limit").about(node.id),
        );
    }
    if leader_of(views).is_some_and(|leader| leader.certificate_ends != 0 && !leader.enforced) {
        let problem = "every certificate of the authority may do everything";
        found.push(Finding::new(Kind::GrantsNotEnforced, Advice, problem, Command::Admin(ENFORCE_GRANTS.to_owned())));
    }
    found
}

pub(crate) fn few_voters(leader: &pb::NodeStatus) -> Option<Finding> {
    let (severity, problem) = match leader.members.iter().filter(|member| member.voter).count() {
        1 => (Advice, "only one node votes, so work stops while it is down"),
        2 => (AvailabilityAtRisk, "two nodes vote, so work stops while either one is down"),
        _ => return None,
    };
    Some(Finding::new(Kind::FewVoters, severity, problem, "grow to three nodes (docs/operate/install.md)"))
}

/// The voters with free space are no majority.
pub fn no_room(views: &[NodeView]) -> Option<Finding> {
    let voters: Vec<_> =
        leader_of(views)?.members.iter().filter(|member| member.voter).map(|member| member.id).collect();
    let (tight, roomy): (Vec<_>, Vec<_>) =
        running(views).filter(|node| voters.contains(&node.id)).partition(|node| node.tight);
    if tight.is_empty() || roomy.len() > voters.len() / 2 {
        return None;
    }
    let free = tight.iter().map(|node| format!("node {} has {} left", node.id, show_size(node.free_bytes)));
    let problem = format!(
        "nothing can be written (ENOSPC), whatever df shows for a volume: most metadata nodes have nearly full disks, \
         or are down ({})",
        free.collect::<Vec<_>>().join(", ")
    );
    Some(Finding::new(Kind::NoRoom, Outage, problem, "make room there; files can still be removed"))
}

fn dns_failure(node: &pb::NodeStatus) -> Option<Finding> {
    let member = node.members.iter().find(|member| !member.dns_failure.is_empty())?;
    let problem = format!("on node {}, the {}", node.id, member.dns_failure);
    let remedy = "repair DNS before you restart that node";
    Some(Finding::new(Kind::DnsFails, AvailabilityAtRisk, problem, remedy).about(node.id))
}

fn node_certificate(node: &pb::NodeStatus, now: u64) -> Option<Finding> {
    let problem = format!("the certificate of node {} {}", node.id, tls::ending(node.certificate_ends, now)?);
    let remedy = "renew it with `holdfast cert node`, or with `holdfast renew` on that machine";
    Some(Finding::new(Kind::NodeCertificate, AvailabilityAtRisk, problem, remedy).about(node.id))
}

fn client_certificates(views: &[NodeView], now: u64) -> Vec<Finding> {
    let finding = |used: &pb::UsedCertificate| {
        let ending = tls::ending(used.ends, now)?;
        let problem = format!("the certificate of {} at {} {ending}", used.identity, nodes::users(used));
        let remedy = "renew it with `holdfast setup`, or with `holdfast renew` on that machine";
        Some(Finding::new(Kind::ClientCertificate, AvailabilityAtRisk, problem, remedy).about(&used.identity))
    };
    let mut found: Vec<_> = running(views).flat_map(|node| &node.ending).filter_map(finding).collect();
    found.sort_by(|one, other| one.problem.cmp(&other.problem));
    found.dedup();
    found
}

/// Between nodes that both run. They need each other for the next election.
fn cut_link(node: &pb::NodeStatus, views: &[NodeView]) -> Option<Finding> {
    let is_cut = |member: &&pb::Member| member.unreached && running(views).any(|other| other.id == member.id);
    let problem = format!("node {} cannot reach node {}", node.id, node.members.iter().find(is_cut)?.id);
    let remedy = "check the network and the firewalls between them";
    Some(Finding::new(Kind::LinkCut, AvailabilityAtRisk, problem, remedy).about(node.id))
}

fn of_node(view: &NodeView, leader: Option<&pb::NodeStatus>) -> Option<Finding> {
    let finding = |kind, problem: &str, remedy: &str| {
        let problem = format!("the node at {} {problem}", view.addr);
        Some(Finding::new(kind, AvailabilityAtRisk, problem, remedy).about(&view.addr))
    };
    match &view.status {
        Err(why) if clusters::is_stranger(view) => {
            finding(Kind::NodeOfOtherCluster, &why.to_string(), "see docs/operate/failures.md")
        }
        Err(_) if leader.is_some_and(|leader| leader.members.iter().all(|member| member.addr != view.addr)) => {
            let remedy = "let it join, or remove it from this machine's list of nodes";
            finding(Kind::NodeNoMember, "does not answer, and is no member", remedy)
        }
        Err(why) => {
            let remedy = "see `systemctl status metad` there; if it is lost, read docs/operate/failures.md";
            finding(Kind::NodeDown, &why.to_string(), remedy)
        }
        // `warnings` names it with the cause.
        Ok(node) if nodes::is_sick(node) => None,
        Ok(node) if node.tight => {
            let problem = format!("has only {} free", show_size(node.free_bytes));
            finding(Kind::NodeDiskFull, &problem, "make room on its disk")
        }
        Ok(node) if node.role == "learner" && leader.is_some() => {
            let remedy = "wait until it has caught up; a second node also waits for a third";
            finding(Kind::NodeLearner, "does not vote yet", remedy)
        }
        Ok(node) if !node.ready && leader.is_some() => {
            finding(Kind::NodeNotReady, "is not ready", "/ready on its local port says why")
        }
        Ok(node) => {
            let lag = nodes::lag(node, leader).filter(|lag| *lag > LAG_MAX)?;
            finding(Kind::NodeBehind, &format!("is {lag} log entries behind"), "check its disk and its network")
        }
    }
}
