//! The next step that brings Raft's membership in line with the nodes recorded in the state.

mod reconciler;

pub(crate) use reconciler::Reconciler;

use crate::raft::node::members::MemberView;
use holdfast_rules::store::node_record::{NodeRecord, StoreId};
use std::collections::{BTreeMap, BTreeSet};

/// A learner that lacks at most this many entries becomes a voter.
const LAG_MAX: u64 = 500;

/// Everything that the choice of a step depends on.
#[derive(Clone, Debug, Default)]
pub struct Look {
    pub id: u64,
    /// This node's own store.
    pub store: Option<StoreId>,
    pub nodes: BTreeMap<u64, NodeRecord>,
    pub is_founding: bool,
    /// The cluster's feature level.
    pub level: u32,
    /// The newest level that all members have known for long enough.
    pub level_known: u32,
    pub raft: MemberView,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The members are as they should be.
    Done,
    /// A change is under way: look again soon.
    Wait,
    Record,
    LeaveJoint,
    Founded,
    /// This node is to be removed, so another one must lead first.
    HandOver,
    /// Remove the node from Raft's membership: it was removed from the cluster, or a new store of it waits for
    /// admission.
    Drop(u64),
    Admit(u64, StoreId),
    RegisterSelf(StoreId),
    AddLearner(u64, String),
    Promote(u64),
    RaiseLevel(u32),
}

/// Chooses the next step. Pure.
pub(crate) fn next_step(look: &Look) -> Step {
    let Look { raft, nodes, .. } = look;
    if nodes.is_empty() {
        return Step::Record;
    }
    // Without a quorum that answers, nothing can be committed. Raft would refuse each attempt, and log it.
    if !raft.is_committed || !raft.is_quorum(&raft.voters) {
        return Step::Wait;
    }
    if raft.joint {
        return Step::LeaveJoint;
    }
    if look.is_founding && raft.voters.len() * 2 > nodes.len() {
        return Step::Founded;
    }
    let ways = [register_self, drop_one, admit, promote, add_learner];
    ways.iter().find_map(|way| way(look)).unwrap_or_else(|| still(look))
}

/// As `next_step`, but a learner that has caught up waits for a second one.
fn next_step_in_pairs(look: &Look) -> Step {
    match next_step(look) {
        Step::Promote(id) if ready_learners(look) == [id] => {
            let mut others = look.clone();
            others.raft.learners.remove(&id);
            others.nodes.remove(&id);
            next_step(&others)
        }
        step => step,
    }
}

fn register_self(look: &Look) -> Option<Step> {
    let known = look.nodes.get(&look.id)?;
    look.store.filter(|_| known.store.is_none()).map(Step::RegisterSelf)
}

/// Finds a member to remove from Raft, such that the remaining voters that answer are still a quorum.
fn drop_one(look: &Look) -> Option<Step> {
    let Look { raft, nodes, .. } = look;
    // As long as the recorded store answers, a newcomer with the same id is a different machine that was started with a
    // wrong id.
    let gone = |id: &u64, node: &NodeRecord| node.newcomer.is_some() && !raft.answering.contains(id);
    let unwanted = |id: &u64| nodes.get(id).is_none_or(|node| gone(id, node));
    let mut members = raft.learners.iter().chain(&raft.voters).copied().filter(unwanted);
    let id = members.find(|id| {
        let others: BTreeSet<u64> = raft.voters.iter().copied().filter(|voter| voter != id).collect();
        !raft.voters.contains(id) || raft.is_quorum(&others)
    })?;
    Some(if id == look.id { Step::HandOver } else { Step::Drop(id) })
}

/// Admits a new store only after Raft has removed the old one.
fn admit(look: &Look) -> Option<Step> {
    let mut free = look.nodes.iter().filter(|(id, _)| !look.raft.has(**id));
    free.find_map(|(id, node)| node.newcomer.map(|newcomer| Step::Admit(*id, newcomer)))
}

fn promote(look: &Look) -> Option<Step> {
    ready_learners(look).first().copied().map(Step::Promote)
}

fn ready_learners(look: &Look) -> Vec<u64> {
    let Look { raft, nodes, .. } = look;
    let near = |id: &&u64| raft.matched.get(*id).is_some_and(|at| at + LAG_MAX >= raft.last_log);
    let ready = |id: &&u64| nodes.contains_key(*id) && raft.answering.contains(*id) && near(id);
    raft.learners.iter().filter(ready).copied().collect()
}

fn add_learner(look: &Look) -> Option<Step> {
    let mut absent = look.nodes.iter().filter(|(id, node)| node.store.is_some() && !look.raft.has(**id));
    absent.next().map(|(id, node)| Step::AddLearner(*id, node.addr.clone()))
}

fn still(look: &Look) -> Step {
    let known = |id: &u64| look.nodes.get(id).is_some_and(|node| node.newcomer.is_none());
    let is_complete = look.raft.learners.is_empty() && look.raft.voters.iter().all(known);
    match is_complete && !look.is_founding {
        true if look.level < look.level_known => Step::RaiseLevel(look.level_known),
        true => Step::Done,
        false => Step::Wait,
    }
}

#[cfg(test)]
#[path = "membership_test.rs"]
mod tests;
