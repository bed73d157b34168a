//! `holdfast cluster wait`: waits until any one node can stop without an interruption.

use crate::cli::output::Output;
use crate::cli::{ClusterFlags, block_on};
use holdfast_admin::Operator;
use holdfast_common::error::ClientError;
use holdfast_daemon::status::{clusters, nodes};
use holdfast_daemon::text::counted::counted;
use holdfast_daemon::text::units;
use holdfast_meta::admin::{NodeView, cluster_overview, leader_of, no_leader};
use holdfast_proto::pb;
use serde_json::json;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const EXAMPLES: &str = "\
When all members answer, vote, reach each other and have synced the log, any one can stop without an interruption.

Examples:
  holdfast cluster wait && systemctl restart metad      # on each node, one after the other

Exit codes: 0 all nodes are healthy; 1 not within --timeout; 2 wrong usage.";

const POLL: Duration = Duration::from_millis(500);
const SYNC_PAUSE: Duration = Duration::from_millis(200);
/// Log entries that a healthy node may be behind the leader.
const LAG_MAX: u64 = 1000;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Seconds to wait
    #[arg(long, value_name = "SECONDS", value_parser = units::whole_seconds, default_value = "120")]
    timeout: u64,
    #[command(flatten)]
    output: Output,
}

/// # Errors
/// Failed: the first unhealthy node, after the timeout.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let (_, config) = args.cluster.load()?;
    let deadline = Instant::now() + Duration::from_secs(args.timeout);
    block_on(async {
        let mut told = None;
        let mut goal = None;
        loop {
            let views = cluster_overview(&config).await;
            let problem = missing(&views);
            if problem.is_some() {
                goal = None;
            }
            let is_first_look = problem.is_none() && goal.is_none();
            let Some(missing) = problem.or_else(|| unsynced(&views, &mut goal)) else {
                args.output.result(&json!({ "healthy": true }), "all nodes are there");
                return Ok(ExitCode::SUCCESS);
            };
            // Under load, the newest entries are always on their way to the disks.
            if is_first_look {
                tokio::time::sleep(SYNC_PAUSE).await;
                continue;
            }
            if Instant::now() >= deadline || holdfast_meta::admin::refusal_of_user(&views).is_some() {
                return Err(ClientError::Failed(missing));
            }
            if told.as_ref() != Some(&missing) {
                args.output.tell(&format!("waiting: {missing}"));
                told = Some(missing);
            }
            tokio::time::sleep(POLL).await;
        }
    })
}

/// The first problem that keeps a node from being stopped. None if the cluster is healthy.
fn missing(views: &[NodeView]) -> Option<String> {
    let Some(leader) = leader_of(views) else { return Some(no_leader(views)) };
    if let Some(strangers) = clusters::strangers(views) {
        return Some(strangers);
    }
    if let Some((id, sickness)) = nodes::sick_members(views).pop_first() {
        return Some(format!("node {id} is sick: {}", sickness.explanation()));
    }
    let of = |id| views.iter().filter_map(|view| view.status.as_ref().ok()).find(|status| status.id == id);
    let of_one_node = leader.members.iter().find_map(|member| {
        let id = member.id;
        match of(id) {
            None => Some(format!("node {id} ({}) does not answer", member.addr)),
            Some(_) if member.state != "voter" => Some(format!("node {id} does not vote yet: it is {}", member.state)),
            Some(status) if !status.ready => Some(format!("node {id} is not ready")),
            Some(status) if status.applied + LAG_MAX < leader.last_log => {
                Some(format!("node {id} is {} behind", counted(leader.last_log - status.applied, "entry", "entries")))
            }
            Some(_) => None,
        }
    });
    of_one_node.or_else(|| leader.members.iter().filter_map(|member| of(member.id)).find_map(unreached))
}

/// Without the leader, the others need each other for an election.
fn unreached(node: &pb::NodeStatus) -> Option<String> {
    let member = node.members.iter().find(|member| member.unreached)?;
    let cause = if member.dns_failure.is_empty() { String::new() } else { format!(": {}", member.dns_failure) };
    Some(format!("node {} cannot reach node {}{cause}", node.id, member.id))
}

/// Names a member that has not synced the log up to `goal`. Without a goal, the leader's last entry becomes the goal.
/// So a disk that hangs shows at once, before its node calls itself sick.
fn unsynced(views: &[NodeView], goal: &mut Option<u64>) -> Option<String> {
    let leader = leader_of(views)?;
    // A new leader may have a shorter log.
    let goal = *goal.insert(goal.unwrap_or(u64::MAX).min(leader.last_log));
    let is_member = |node: &&pb::NodeStatus| leader.members.iter().any(|member| member.id == node.id);
    let mut nodes = views.iter().filter_map(|view| view.status.as_ref().ok()).filter(is_member);
    let behind = nodes.find(|node| node.synced.is_some_and(|synced| synced < goal))?;
    Some(format!("node {} has not synced log entry {goal} to its disk", behind.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn views(change: impl FnOnce(&mut Vec<NodeView>)) -> Option<String> {
        let member = |id| pb::Member { id, state: "voter".into(), ..Default::default() };
        let status = |id| pb::NodeStatus {
            id,
            role: if id == 1 { "leader" } else { "follower" }.into(),
            last_log: 5000,
            applied: 4990,
            ready: true,
            members: vec![member(1), member(2)],
            ..Default::default()
        };
        let mut views: Vec<_> = [1, 2].map(|id| NodeView { addr: id.to_string(), status: Ok(status(id)) }).into();
        change(&mut views);
        missing(&views)
    }

    #[test]
    fn a_node_that_is_away_or_behind_is_waited_for() {
        assert_eq!(views(|_| {}), None);
        let second = |change: fn(&mut pb::NodeStatus)| {
            views(|views| change(views[1].status.as_mut().expect("a status"))).expect("waits")
        };
        assert!(second(|node| node.applied = 10).contains("4990 entries"));
        assert!(second(|node| node.ready = false).contains("not ready"));
        assert!(views(|views| drop(views.pop())).expect("waits").contains("does not answer"));
        let learns = |views: &mut Vec<NodeView>| {
            views[0].status.as_mut().expect("a status").members[1].state = "learner".into();
        };
        assert!(views(learns).expect("waits").contains("does not vote"));
        assert!(views(|views| drop(views.remove(0))).is_some(), "no leader");
    }

    #[test]
    fn a_sick_node_or_a_cut_link_is_named() {
        let second = |change: fn(&mut pb::NodeStatus)| {
            views(|views| change(views[1].status.as_mut().expect("a status"))).expect("waits")
        };
        assert!(second(|node| node.members[1].sickness = "disk-writes-hang".into()).contains("node 2 is sick: writes"));
        assert_eq!(second(|node| node.members[0].unreached = true), "node 2 cannot reach node 1");
    }

    #[test]
    fn each_node_must_sync_what_the_leader_had_at_the_first_look() {
        let leader_at = |last_log, synced| {
            let members = vec![pb::Member { id: 1, ..Default::default() }];
            let role = "leader".into();
            let status = pb::NodeStatus { id: 1, role, last_log, synced: Some(synced), members, ..Default::default() };
            [NodeView { addr: "1".into(), status: Ok(status) }]
        };
        let mut goal = None;
        assert!(unsynced(&leader_at(100, 90), &mut goal).is_some());
        assert!(unsynced(&leader_at(200, 90), &mut goal).is_some(), "its disk hangs");
        assert_eq!(unsynced(&leader_at(300, 290), &mut goal), None);
    }
}
