//! Logs: the pipes in front of the logs of nodes and mounts. Only a plan with faults of logs has them.

use super::Plan;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::log_pipe::LogPipe;
use std::collections::BTreeMap;

const FAULTS: &str = "log-";

pub(crate) struct Logs {
    pub are_piped: bool,
    /// By the node's id.
    pub nodes: BTreeMap<u64, LogPipe>,
    /// In the order of the world's mounts.
    pub mounts: Vec<LogPipe>,
}

impl Logs {
    /// With the audit of files, the leader logs all the time.
    pub(crate) fn env_of_nodes(plan: &Plan) -> Option<(String, String)> {
        plan.has_fault(FAULTS).then(|| ("HOLDFAST_METAD_AUDIT_FILES".to_owned(), "true".to_owned()))
    }

    /// Call it before the nodes start.
    pub(crate) fn before_nodes(plan: &Plan, cluster: &Cluster) -> Logs {
        let are_piped = plan.has_fault(FAULTS);
        let piped = cluster.nodes.iter().filter(|_| are_piped);
        let nodes = piped.map(|node| (node.id, LogPipe::before(&node.log_path()))).collect();
        Logs { are_piped, nodes, mounts: Vec::new() }
    }
}
