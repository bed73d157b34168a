//! Raft's membership: who votes, who learns and how far each member is, and the single changes of it.
//! background/membership decides which change is due.

use super::RaftNode;
use crate::error::MetadError;
use crate::raft::types::{AppendRequest, Vote};
use holdfast_rules::store::{KvCommit, read};
use openraft::errors::{InitializeError, RaftError};
use openraft::{BasicNode, ChangeMembers};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// After this time without a quorum the change is abandoned. The next look at the members shows whether it happened.
const CHANGE_DEADLINE: Duration = Duration::from_secs(3);
/// Silence after which a member counts as down.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The members as the leader sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberView {
    pub voters: BTreeSet<u64>,
    pub learners: BTreeSet<u64>,
    /// The newest membership is committed. No other may be proposed before that.
    pub is_committed: bool,
    /// A change in two steps has stopped after the first one, because its leader is gone.
    pub joint: bool,
    pub last_log: u64,
    /// Last log index known to be on each other member. Missing if nothing is known.
    pub matched: BTreeMap<u64, u64>,
    /// Members that have answered lately, including this one.
    pub answering: BTreeSet<u64>,
}

impl MemberView {
    pub fn has(&self, id: u64) -> bool {
        self.voters.contains(&id) || self.learners.contains(&id)
    }

    /// Whether the voters that answer are a quorum of `voters`.
    pub(crate) fn is_quorum(&self, voters: &BTreeSet<u64>) -> bool {
        Self::is_quorum_of(&self.answering, voters)
    }

    pub(crate) fn is_quorum_of(some: &BTreeSet<u64>, voters: &BTreeSet<u64>) -> bool {
        voters.intersection(some).count() * 2 > voters.len()
    }
}

impl RaftNode {
    /// None: this node does not lead.
    pub fn member_view(&self) -> Option<MemberView> {
        self.metrics(|metrics| {
            if !self.leads(metrics) {
                return None;
            }
            let (effective, committed) = (&metrics.membership_config, &metrics.committed_membership_config);
            let membership = effective.membership();
            let now = <openraft::alias::InstantOf<crate::raft::types::TypeConfig> as openraft::Instant>::now();
            let heard = metrics.heartbeat.iter().flatten();
            let heard = heard.filter(|(_, at)| at.as_ref().is_some_and(|at| now < **at + SILENCE_MAX));
            let replication = metrics.replication.iter().flatten();
            Some(MemberView {
                voters: membership.voter_ids().collect(),
                learners: membership.non_write_voter_ids().collect(),
                is_committed: effective.log_id() == committed.log_id(),
                joint: membership.get_joint_config().len() > 1,
                last_log: metrics.last_log_index.unwrap_or(0),
                matched: replication.filter_map(|(id, at)| Some((*id, at.as_ref()?.index))).collect(),
                answering: heard.map(|(id, _)| *id).chain([self.id]).collect(),
            })
        })
    }

    /// Id, address, and whether it votes, for each member.
    pub fn members(&self) -> Vec<(u64, String, bool)> {
        self.metrics(|metrics| {
            let membership = metrics.membership_config.membership();
            let voters: Vec<u64> = membership.voter_ids().collect();
            let member = |(id, _): (&u64, &BasicNode)| (*id, self.addr_in(metrics, *id), voters.contains(id));
            membership.nodes().map(member).collect()
        })
    }

    /// Where clients may find the voters. A voter has two addresses if the configuration and the membership differ,
    /// because this node cannot always tell which one is right (raft/peers/addresses).
    pub(crate) fn voter_addrs(&self) -> Vec<String> {
        self.metrics(|metrics| {
            let membership = metrics.membership_config.membership();
            let recorded = |id| membership.get_node(&id).map(|node| node.addr.clone());
            let both = membership.voter_ids().flat_map(|id| [Some(self.addr_in(metrics, id)), recorded(id)]);
            let mut addrs: Vec<String> = both.flatten().filter(|addr| !addr.is_empty()).collect();
            addrs.dedup();
            addrs
        })
    }

    /// Wakes when the members change.
    pub(crate) fn watch_members(&self) -> tokio::sync::watch::Receiver<impl Send + Sync + use<>> {
        self.membership.subscribe()
    }

    pub fn votes(&self, id: u64) -> bool {
        self.metrics(|metrics| metrics.membership_config.membership().voter_ids().any(|voter| voter == id))
    }

    /// The same by the committed membership only. A change that is not committed yet may still be lost.
    pub(crate) fn surely_votes(&self, id: u64) -> bool {
        self.metrics(|metrics| metrics.committed_membership_config.membership().voter_ids().any(|voter| voter == id))
    }

    /// Recorded nodes that do not vote yet.
    pub(crate) fn awaited(&self) -> Vec<u64> {
        let recorded = self.store().view(read::nodes).unwrap_or_default();
        recorded.into_keys().filter(|id| !self.votes(*id)).collect()
    }

    /// Founds a cluster with this node as the only member.
    ///
    /// # Errors
    /// Raft is stopping.
    pub(crate) async fn found_alone(&self, addr: &str) -> Result<(), MetadError> {
        match self.raft.initialize(BTreeMap::from([(self.id, BasicNode::new(addr))])).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(MetadError::Raft(format!("found the cluster: {error}"))),
        }
    }

    /// Records a leader durably, as its heartbeat would. From then on this node refuses leaders of earlier terms.
    /// Otherwise a deposed leader could win back the vote of a node that has lost its disk.
    ///
    /// # Errors
    /// Raft is stopping.
    pub(crate) async fn hear_leader(&self, term: u64, leader: u64) -> Result<(), MetadError> {
        let vote = Vote::new_committed(term, leader);
        let heartbeat = AppendRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        let answered = self.raft.append_entries(heartbeat).await;
        answered.map(drop).map_err(|error| MetadError::Raft(format!("note the leader: {error}")))
    }

    /// # Errors
    /// Raft refused the change, or no quorum confirmed it in time.
    pub(crate) async fn add_learner(&self, id: u64, addr: &str) -> Result<(), MetadError> {
        self.change(ChangeMembers::AddNodes([(id, BasicNode::new(addr))].into()), true).await
    }

    /// Makes learners voters, in one change.
    ///
    /// # Errors
    /// As `add_learner`.
    pub(crate) async fn promote(&self, ids: &[u64]) -> Result<(), MetadError> {
        self.change(ChangeMembers::AddVoterIds(ids.iter().copied().collect()), true).await
    }

    /// Removes a member from Raft, with all that Raft knows about its log.
    ///
    /// # Errors
    /// As `add_learner`.
    pub(crate) async fn drop_member(&self, id: u64) -> Result<(), MetadError> {
        let change = match self.votes(id) {
            true => ChangeMembers::RemoveVoters([id].into()),
            false => ChangeMembers::RemoveNodes([id].into()),
        };
        self.change(change, false).await
    }

    /// Makes the second step of a change whose leader is gone.
    ///
    /// # Errors
    /// As `add_learner`.
    pub(crate) async fn leave_joint(&self) -> Result<(), MetadError> {
        self.change(ChangeMembers::AddVoterIds(BTreeSet::new()), false).await
    }

    async fn change(&self, change: ChangeMembers<u64, BasicNode>, retain: bool) -> Result<(), MetadError> {
        match tokio::time::timeout(CHANGE_DEADLINE, self.raft.change_membership(change, retain)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(MetadError::Raft(error.to_string())),
            Err(_) => Err(MetadError::Raft("no quorum confirms the change of members".to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_is_of_those_that_vote_and_answer() {
        let view = MemberView { answering: [1, 2, 9].into(), ..MemberView::default() };
        assert!(view.is_quorum(&[1].into()));
        assert!(view.is_quorum(&[1, 2, 3].into()));
        assert!(!view.is_quorum(&[1, 3].into()));
        assert!(!view.is_quorum(&[1, 2, 3, 4].into()));
        assert!(!view.is_quorum(&BTreeSet::new()));
    }
}
