//! `holdfast cluster wait`: waits until any one node can stop without an interruption.

use crate::cli::{ClusterFlags, block_on, print_line};
use holdfast_common::error::ClientError;
use holdfast_daemon::{clusters, units};
use holdfast_meta::admin::{NodeView, cluster_status, leader_of, no_leader};
use std::process::ExitCode;
use std::time::{Duration, Instant};

const EXAMPLES: &str = "\
When all members answer, vote and are up to date, any one of them can stop without an interruption.

Examples:
  holdfast cluster wait && systemctl restart metad      # on each node, one after the other

Exit codes: 0 all nodes are healthy; 1 not within --timeout; 2 wrong usage.";

const POLL: Duration = Duration::from_millis(500);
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
}

/// # Errors
/// Failed: the first unhealthy node, after the timeout.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let (_, config) = args.cluster.load()?;
    let deadline = Instant::now() + Duration::from_secs(args.timeout);
    block_on(async {
        let mut told = None;
        loop {
            let Some(missing) = missing(&cluster_status(&config).await) else {
                print_line("all nodes are there");
                return Ok(ExitCode::SUCCESS);
            };
            if Instant::now() >= deadline {
                return Err(ClientError::Failed(missing));
            }
            if told.as_ref() != Some(&missing) {
                print_line(&format!("waiting: {missing}"));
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
    let of = |id| views.iter().filter_map(|view| view.status.as_ref().ok()).find(|status| status.id == id);
    leader.members.iter().find_map(|member| {
        let id = member.id;
        match of(id) {
            None => Some(format!("node {id} ({}) does not answer", member.addr)),
            Some(_) if member.state != "voter" => Some(format!("node {id} does not vote yet: it is {}", member.state)),
            Some(status) if !status.ready => Some(format!("node {id} is not ready")),
            Some(status) if status.applied + LAG_MAX < leader.last_log => {
                Some(format!("node {id} is {} entries behind", leader.last_log - status.applied))
            }
            Some(_) => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::pb;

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
}
