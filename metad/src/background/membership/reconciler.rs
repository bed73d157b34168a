//! The leader's task that brings Raft's membership in line with the nodes recorded in the state, one step at a time,
//! and raises the feature level once all members know a newer one. It keeps no state of its own, so a new leader goes
//! on where the last one stopped.

use super::{Look, Step, next_step, next_step_in_pairs, ready_learners};
use crate::background::join::ASK_DEADLINE;
use crate::raft::node::RaftNode;
use crate::raft::node::changes::LeaderChanges;
use crate::raft::node::members::MemberView;
use crate::raft::peers::dial::Dial;
use crate::rpc::clients::push::Hub;
use crate::rpc::members::standing::Standing;
use crate::rpc::requests::propose::Proposer;
use holdfast_proto::pb::{self, PrepareRequest, WhoRequest, mutation};
use holdfast_proto::version::levels;
use holdfast_rules::store::{KvCommit, StoreError, read};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Pause between two looks while no step is due.
const INTERVAL: Duration = Duration::from_millis(500);
/// Pause while a step waits for a node to catch up.
const BUSY_INTERVAL: Duration = Duration::from_millis(20);
/// An admitted node asks again within this time, and only then accepts the leader's calls. An earlier call would fail,
/// and its retry would come late.
const ADMITTED_PAUSE: Duration = Duration::from_millis(25);
const HANDOVER_DEADLINE: Duration = Duration::from_secs(2);
/// A member writes and syncs a file before it answers.
const PREPARE_DEADLINE: Duration = Duration::from_secs(2);

pub struct Reconciler {
    pub node: Arc<RaftNode>,
    pub standing: Arc<Standing>,
    pub proposer: Arc<Proposer>,
    pub dial: Dial,
    /// The members to record if this node founds the cluster.
    pub peers: BTreeMap<u64, String>,
    pub init: bool,
    pub enforce_grants: bool,
    pub hub: Arc<Hub>,
    /// For how long all members must have known a feature level before it is used.
    pub upgrade_hold: Duration,
}

impl Reconciler {
    /// Runs until the process ends.
    pub async fn run(self) {
        let mut changes = self.node.watch_leader_changes();
        loop {
            let pause = match self.look() {
                None if self.node.leadership().is_self => BUSY_INTERVAL,
                None => INTERVAL,
                Some(look) => match self.next_step(&look) {
                    Step::Done => INTERVAL,
                    Step::Wait => BUSY_INTERVAL,
                    step => match self.take(&look, &step).await {
                        Ok(()) if matches!(step, Step::Admit(..)) => ADMITTED_PAUSE,
                        Ok(()) => Duration::ZERO,
                        Err(why) => {
                            tracing::debug!(?step, why, "a change of the members was not made");
                            BUSY_INTERVAL
                        }
                    },
                },
            };
            if pause == INTERVAL {
                tokio::select! {
                    () = tokio::time::sleep(pause) => {}
                    () = self.standing.newcomers.notified() => {}
                    () = self.leads(&mut changes) => {}
                }
            } else {
                tokio::time::sleep(pause).await;
            }
        }
    }

    fn next_step(&self, look: &Look) -> Step {
        if self.needs_pair(look) { next_step_in_pairs(look) } else { next_step(look) }
    }

    /// Two voters would stop at the loss of either one.
    fn needs_pair(&self, look: &Look) -> bool {
        self.standing.grows_in_pairs.load(Ordering::Relaxed) && look.raft.voters.len() == 1 && !look.is_founding
    }

    /// Returns when this node begins to lead. A leader ignores the other changes, and looks again at its interval.
    async fn leads(&self, changes: &mut LeaderChanges) {
        let before = self.node.leadership();
        while before.is_self || !self.node.leadership().is_self {
            if !changes.changed().await {
                return std::future::pending().await;
            }
        }
    }

    /// None: this node does not lead, or has not yet applied all entries of earlier leaders.
    fn look(&self) -> Option<Look> {
        let raft = self.node.member_view()?;
        if !self.node.has_applied_own_term() {
            return None;
        }
        let state = self
            .node
            .store()
            .view(|view| Ok::<_, StoreError>((read::nodes(view)?, read::is_founding(view)?, read::level(view)?)));
        match state {
            Ok((nodes, is_founding, level)) => {
                let others = nodes.keys().copied().filter(|id| *id != self.node.id);
                let level_known = self.node.peer_levels().usable(others, self.upgrade_hold);
                let (id, store) = (self.node.id, Some(self.standing.store));
                Some(Look { id, store, nodes, is_founding, level, level_known, raft })
            }
            Err(error) => {
                tracing::warn!(%error, "read the members");
                None
            }
        }
    }

    async fn take(&self, look: &Look, step: &Step) -> Result<(), String> {
        let failed = |error: crate::error::MetadError| error.to_string();
        match step {
            Step::Done | Step::Wait => {}
            Step::Record => {
                let first = self.first_members(&look.raft);
                self.standing.raise_level_or_stop(first.level, &self.node).await?;
                self.propose(mutation::Op::Found(first)).await?;
            }
            Step::RaiseLevel(level) => self.raise_level(look, *level).await?,
            Step::Founded => {
                self.propose(mutation::Op::Found(pb::FoundOp { done: true, ..Default::default() })).await?;
                tracing::info!(voters = ?look.raft.voters, "the cluster is founded");
            }
            Step::LeaveJoint => self.node.leave_joint().await.map_err(failed)?,
            Step::HandOver => {
                let leader = self.node.transfer_leader(None, HANDOVER_DEADLINE).await.map_err(failed)?;
                tracing::info!(leader, "handed over leadership, because this node is being removed");
            }
            Step::Drop(id) => {
                self.node.drop_member(*id).await.map_err(failed)?;
                tracing::info!(node = id, "removed the node from the members");
            }
            Step::Admit(id, store) => {
                let op = pb::AdmitNodeOp { id: *id, store: store.to_wire() };
                self.propose(mutation::Op::AdmitNode(op)).await?;
                tracing::info!(node = id, %store, "admitted a new data directory of the node");
            }
            Step::RegisterSelf(store) => {
                let op = pb::JoinNodeOp { id: self.node.id, store: store.to_wire(), blank: false };
                self.propose(mutation::Op::JoinNode(op)).await?;
            }
            Step::AddLearner(id, addr) => {
                self.node.add_learner(*id, addr).await.map_err(failed)?;
                tracing::info!(node = id, addr, "added the node as a learner");
            }
            Step::Promote(id) => {
                let ids = if self.needs_pair(look) { ready_learners(look) } else { vec![*id] };
                for id in &ids {
                    self.check_admission(&look.nodes[id].addr).await?;
                }
                self.node.promote(&ids).await.map_err(failed)?;
                ids.iter().for_each(|id| tracing::info!(node = id, "made the node a voter"));
            }
        }
        Ok(())
    }

    /// Raises the cluster's feature level. Before that, every member notes on its disk that older versions must not
    /// open its data. Otherwise an old version could apply the entries after the change by its own rules.
    async fn raise_level(&self, look: &Look, level: u32) -> Result<(), String> {
        for (id, addr, _) in self.node.members().into_iter().filter(|(id, ..)| *id != look.id) {
            let mut client = self.dial.connect(&addr).map_err(|error| error.to_string())?;
            let asked = client.prepare(self.standing.caller().request(PrepareRequest { level }));
            let asked = tokio::time::timeout(PREPARE_DEADLINE, asked).await;
            let answer = asked.map_err(|_| format!("node {id} does not answer"))?;
            answer.map_err(|status| format!("node {id}: {}", status.message()))?;
        }
        self.standing.raise_level_or_stop(level, &self.node).await?;
        self.propose(mutation::Op::RaiseLevel(pb::RaiseLevelOp { level })).await?;
        tracing::info!(level, "all nodes are upgraded: the cluster uses the new version's formats and rules");
        // Clients learn the level when they connect.
        self.hub.close_all("the cluster's feature level has changed");
        Ok(())
    }

    /// A node that does not know of its own admission neither votes nor stands for election. It learns of the admission
    /// only from a leader. So it must have the admission on its disk before the cluster counts on its vote.
    async fn check_admission(&self, addr: &str) -> Result<(), String> {
        let mut client = self.dial.connect(addr).map_err(|error| error.to_string())?;
        let asked =
            tokio::time::timeout(ASK_DEADLINE, client.who(self.standing.caller().request(WhoRequest::default()))).await;
        match asked {
            Ok(Ok(reply)) if reply.get_ref().learns => Err("its state does not show its own admission yet".to_owned()),
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err("it does not answer".to_owned()),
        }
    }

    /// The configured peers if this node has just founded the cluster alone. Otherwise the members that Raft has: the
    /// cluster is older than the records of nodes.
    fn first_members(&self, raft: &MemberView) -> pb::FoundOp {
        let is_new = self.init && raft.voters.iter().eq([&self.node.id]) && raft.learners.is_empty();
        let nodes = match is_new {
            true => self.peers.iter().map(|(id, addr)| pb::NodeAddr { id: *id, addr: addr.clone() }).collect(),
            false => self.node.members().into_iter().map(|(id, addr, _)| pb::NodeAddr { id, addr }).collect(),
        };
        let level = if is_new { levels().newest } else { 0 };
        pb::FoundOp { nodes, done: !is_new, level, enforces_grants: is_new && self.enforce_grants }
    }

    async fn propose(&self, op: mutation::Op) -> Result<(), String> {
        match self.proposer.propose_local(op).await {
            Ok(outcome) => match outcome.verdict {
                holdfast_rules::apply::Verdict::Reply(_) => Ok(()),
                other => Err(format!("{other:?}")),
            },
            Err(failure) => Err(failure.message),
        }
    }
}
