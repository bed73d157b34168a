//! Verifies a whole cluster: every node checks its own state at the same log index, and the states are compared.

use crate::admin::{NodeView, cluster_status, connect, no_leader};
use crate::config::MetaConfig;
use crate::transport::channel::describe;
use futures::future::join_all;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Code, Response};

/// How many entries ahead of the nodes the index of the comparison is. 0 fits an idle cluster. A busy cluster must
/// reach the index after all nodes have begun to wait for it, and before they give up.
const LEADS: [u64; 5] = [0, 16, 128, 1024, 8192];
const PAUSE: Duration = Duration::from_millis(100);

/// A node, and the result of its own check.
#[derive(Clone, Debug)]
pub struct Verified {
    pub addr: String,
    /// 0 if the node did not answer.
    pub id: u64,
    pub reachable: bool,
    /// Err: why there is no result.
    pub answer: Result<pb::VerifyReply, String>,
}

/// Whether the states of all reachable nodes are equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Agreement {
    /// All are equal at this log index.
    Equal { index: u64 },
    /// Some differ at this log index.
    Differ { index: u64 },
    /// Not all nodes answered, or they did not reach the same index in time.
    Unknown,
}

/// Verifies all nodes of the configuration, and those that they name, until their states can be compared or `timeout`
/// ends.
///
/// # Errors
/// Unavailable, if no node answers. Failed, if this client may not verify them.
pub async fn cluster_verify(config: &MetaConfig, timeout: Duration) -> Result<(Vec<Verified>, Agreement), ClientError> {
    let deadline = Instant::now() + timeout;
    for lead in LEADS.iter().cycle() {
        let views = cluster_status(config).await;
        let newest =
            views.iter().filter_map(|view| view.status.as_ref().ok()).map(|s| s.applied.max(s.committed)).max();
        let Some(newest) = newest else { return Err(ClientError::Unavailable(no_leader(&views))) };
        let nodes = join_all(views.iter().map(|view| ask(config, view, newest + lead, deadline))).await;
        let nodes = nodes.into_iter().collect::<Result<Vec<_>, _>>()?;
        let agreement = compare(&nodes);
        if agreement != Agreement::Unknown || Instant::now() + PAUSE >= deadline {
            return Ok((nodes, agreement));
        }
        tokio::time::sleep(PAUSE).await;
    }
    unreachable!("a cycle has no end")
}

/// Err: the node refuses to be asked by this client.
async fn ask(config: &MetaConfig, view: &NodeView, at: u64, deadline: Instant) -> Result<Verified, ClientError> {
    let addr = view.addr.clone();
    let status = match &view.status {
        Ok(status) => status,
        Err(why) => return Ok(Verified { addr, id: 0, reachable: false, answer: Err(why.clone()) }),
    };
    let asked = async {
        let mut admin = connect(config, &addr).await?;
        Ok(admin.verify(pb::VerifyRequest { at }).await)
    };
    let answer = match tokio::time::timeout_at(deadline, asked).await {
        Ok(Ok(Err(status))) if status.code() == Code::PermissionDenied => {
            return Err(ClientError::Failed(describe(&status)));
        }
        Ok(Ok(answer)) => answer.map(Response::into_inner).map_err(|status| describe(&status)),
        Ok(Err(why)) => Err(why),
        Err(_) => Err("has not finished in time; raise --timeout".to_owned()),
    };
    Ok(Verified { addr: addr.clone(), id: status.id, reachable: true, answer })
}

/// Two different states at the same index are proof. Equality needs the answers of all reachable nodes.
fn compare(nodes: &[Verified]) -> Agreement {
    let mut digests: BTreeMap<u64, u64> = BTreeMap::new();
    for reply in nodes.iter().filter_map(|node| node.answer.as_ref().ok()) {
        if *digests.entry(reply.applied).or_insert(reply.digest) != reply.digest {
            return Agreement::Differ { index: reply.applied };
        }
    }
    let silent = nodes.iter().any(|node| node.reachable && node.answer.is_err());
    match digests.keys().next() {
        Some(&index) if digests.len() == 1 && !silent => Agreement::Equal { index },
        _ => Agreement::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(id: u64, applied: u64, digest: u64) -> Verified {
        let answer = Ok(pb::VerifyReply { id, applied, digest, ..Default::default() });
        Verified { addr: format!("n:{id}"), id, reachable: true, answer }
    }

    fn silent(reachable: bool) -> Verified {
        Verified { addr: "n:9".into(), id: 9, reachable, answer: Err("no".into()) }
    }

    #[test]
    fn equal_means_all_reachable_nodes_at_one_index() {
        let equal = Agreement::Equal { index: 7 };
        assert_eq!(compare(&[said(1, 7, 70), said(2, 7, 70), said(3, 7, 70)]), equal);
        assert_eq!(compare(&[said(1, 7, 70), silent(false), said(3, 7, 70)]), equal);
        assert_eq!(compare(&[said(1, 7, 70), silent(true), said(3, 7, 70)]), Agreement::Unknown);
        assert_eq!(compare(&[said(1, 7, 70), said(2, 7, 70), said(3, 8, 80)]), Agreement::Unknown);
        assert_eq!(compare(&[silent(true)]), Agreement::Unknown);
    }

    #[test]
    fn two_states_of_one_index_that_differ_are_proof_whatever_the_others_say() {
        let differ = Agreement::Differ { index: 7 };
        assert_eq!(compare(&[said(1, 7, 70), said(2, 7, 71), silent(true)]), differ);
        assert_eq!(compare(&[said(1, 9, 90), said(2, 7, 70), said(3, 7, 71)]), differ);
    }
}
