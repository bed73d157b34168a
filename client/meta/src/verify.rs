//! Verifies a whole cluster: every node checks its own state at the same log index, and the states are compared.
//! All nodes hold their states at once, and then check them one after the other.

use crate::admin::{Admin, NodeView, cluster_status, connect, leader_of, no_leader};
use crate::config::MetaConfig;
use crate::transport::channel::describe;
use futures::channel::mpsc;
use futures::future::join_all;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Code, Status, Streaming};

/// How many entries ahead of the nodes the index of the comparison is. 0 fits an idle cluster. A busy cluster must
/// reach the index after all nodes have begun to wait for it, and before they give up.
const LEADS: [u64; 5] = [0, 16, 128, 1024, 8192];
const PAUSE: Duration = Duration::from_millis(100);
/// How long the nodes may take to meet at one log index, if the timeout is longer than twice this.
const MEETING_MAX: Duration = Duration::from_secs(300);
const LATE: &str = "has not finished in time; raise --timeout";

/// Learns which node is checking its state, and how many records that node has read.
pub type Show<'a> = &'a (dyn Fn(u64, u64) + Sync);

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
pub async fn cluster_verify(
    config: &MetaConfig,
    timeout: Duration,
    show: Show<'_>,
) -> Result<(Vec<Verified>, Agreement), ClientError> {
    let (deadline, meet_by) = (Instant::now() + timeout, Instant::now() + MEETING_MAX.min(timeout / 2));
    for lead in LEADS.iter().cycle() {
        let views = without_removed_nodes(cluster_status(config).await);
        if let Some(strangers) = holdfast_daemon::status::clusters::strangers(&views) {
            return Err(ClientError::Failed(strangers));
        }
        let newest =
            views.iter().filter_map(|view| view.status.as_ref().ok()).map(|s| s.applied.max(s.committed)).max();
        let Some(newest) = newest else { return Err(ClientError::Unavailable(no_leader(&views))) };
        let (at, is_last) = (newest + lead, Instant::now() >= meet_by);
        let held = join_all(views.iter().map(|view| until(deadline, hold(config, view, at)))).await;
        let is_refused = held.iter().any(|held| has_code(held, Code::PermissionDenied));
        if is_last || is_refused || have_met(&views, &held) {
            let answers = check_in_turn(&views, held, deadline, show).await;
            let nodes = views.iter().zip(answers).map(verified).collect::<Result<Vec<_>, _>>()?;
            let agreement = compare(&nodes);
            if agreement != Agreement::Unknown || Instant::now() >= meet_by {
                return Ok((nodes, agreement));
            }
        } else {
            // The nodes need not hold their states during the pause.
            drop(held);
        }
        tokio::time::sleep(PAUSE).await;
    }
    unreachable!("a cycle has no end")
}

/// A removed node may still run, and be named in META. It gets no more log entries, so it would never reach the index
/// of the comparison.
fn without_removed_nodes(mut views: Vec<NodeView>) -> Vec<NodeView> {
    let Some(leader) = leader_of(&views) else { return views };
    let members: BTreeSet<u64> = leader.members.iter().map(|member| member.id).collect();
    views.retain(|view| view.status.as_ref().ok().is_none_or(|node| members.contains(&node.id)));
    views
}

fn has_code<T>(answer: &Result<T, Status>, code: Code) -> bool {
    answer.as_ref().is_err_and(|status| status.code() == code)
}

async fn until<T>(deadline: Instant, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    tokio::time::timeout_at(deadline, call).await.unwrap_or_else(|_| Err(Status::deadline_exceeded(LATE)))
}

async fn reach(config: &MetaConfig, view: &NodeView) -> Result<Admin, Status> {
    view.status.as_ref().map_err(|error| Status::unavailable(error.to_string()))?;
    connect(config, &view.addr).await.map_err(|error| Status::unavailable(error.to_string()))
}

/// A node holds its state at one log index for as long as this lives.
struct Held {
    applied: u64,
    steps: mpsc::UnboundedSender<pb::VerifyStep>,
    progress: Streaming<pb::VerifyProgress>,
}

impl Held {
    /// Sends a step, and returns the next message.
    async fn step(&mut self, step: pb::VerifyStep) -> Result<pb::VerifyProgress, Status> {
        // If the call has ended, the answer says why.
        drop(self.steps.unbounded_send(step));
        self.next().await
    }

    async fn next(&mut self) -> Result<pb::VerifyProgress, Status> {
        self.progress.message().await?.ok_or_else(|| Status::unavailable("ended without a report"))
    }

    async fn check(mut self, known: Option<pb::VerifyReply>, show: impl Fn(u64)) -> Result<pb::VerifyReply, Status> {
        show(0);
        let mut progress = self.step(pb::VerifyStep { at: 0, known }).await?;
        loop {
            match progress.reply {
                Some(reply) => return Ok(reply),
                None => show(progress.read),
            }
            progress = self.next().await?;
        }
    }
}

async fn hold(config: &MetaConfig, view: &NodeView, at: u64) -> Result<Held, Status> {
    let (steps, sent) = mpsc::unbounded();
    let progress = reach(config, view).await?.verify_in_turn(sent).await?.into_inner();
    let mut held = Held { applied: 0, steps, progress };
    held.applied = held.step(pb::VerifyStep { at, known: None }).await?.applied;
    Ok(held)
}

/// Whether all reachable nodes hold the state of one log index.
fn have_met(views: &[NodeView], held: &[Result<Held, Status>]) -> bool {
    let reachable = views.iter().zip(held).filter(|(view, _)| view.status.is_ok());
    let indexes: Option<BTreeSet<u64>> = reachable.map(|(_, held)| Some(held.as_ref().ok()?.applied)).collect();
    indexes.is_some_and(|indexes| indexes.len() == 1)
}

/// Returns the answers in the order of `views`. Only the first node has to look for problems, if the others have its
/// digest. So the leader comes last.
async fn check_in_turn(
    views: &[NodeView],
    held: Vec<Result<Held, Status>>,
    deadline: Instant,
    show: Show<'_>,
) -> Vec<Result<pb::VerifyReply, Status>> {
    let id_of = |at: usize| views[at].status.as_ref().map_or(0, |status| status.id);
    let mut turns: Vec<_> = held.into_iter().enumerate().collect();
    turns.sort_by_key(|(at, _)| leader_of(views).is_some_and(|leader| leader.id == id_of(*at)));
    let (mut answers, mut known) = (BTreeMap::new(), None);
    for (at, held) in turns {
        let answer = match held {
            Ok(held) => until(deadline, held.check(known.clone(), |read| show(id_of(at), read))).await,
            Err(status) => Err(status),
        };
        known = answer.as_ref().ok().filter(|reply| reply.problem_count == 0).cloned().or(known);
        answers.insert(at, answer);
    }
    answers.into_values().collect()
}

/// Err: the node refuses to be asked by this client.
fn verified((view, answer): (&NodeView, Result<pb::VerifyReply, Status>)) -> Result<Verified, ClientError> {
    let addr = view.addr.clone();
    match (&view.status, answer) {
        (Err(why), _) => Ok(Verified { addr, id: 0, reachable: false, answer: Err(why.to_string()) }),
        (_, Err(status)) if status.code() == Code::PermissionDenied => Err(ClientError::Failed(describe(&status))),
        (Ok(node), answer) => {
            Ok(Verified { addr, id: node.id, reachable: true, answer: answer.map_err(|status| describe(&status)) })
        }
    }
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
