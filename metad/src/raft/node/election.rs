//! Decides when this node stands for election, and whether it votes for another one. openraft still decides who may
//! win.
//!
//! openraft's own timer runs in its core, which stands still while the disk syncs a vote. With syncs of 200 ms, one
//! disturbance cost dozens of elections. So this timer and the tenure go by the time at which messages arrive, and a
//! vote may take as long as a disk needs: a node refuses pre-votes while it syncs one. So the term rises again only
//! when a majority has finished voting, and still has no leader.
//!
//! The check of the tenure and the hand-over of a vote to the core have no await between them, on Raft's only thread.
//! So every heartbeat that was answered before the vote counts, and a leader can trust its tenure.
//!
#![doc = include_str!("elections.md")]

use super::RaftNode;
use super::members::MemberView;
use crate::error::MetadError;
use crate::raft::types::{Vote, VoteAnswer, VoteQuestion};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::network::RaftNetworkFactory;
use openraft::{BasicNode, ServerState};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// Time to read messages that have already arrived, in case this process itself stood still.
const GRACE: Duration = Duration::from_millis(10);
/// After each failed attempt a candidate waits twice as long, but at most this many times.
const DOUBLINGS_MAX: u32 = 2;
/// Between two checks of the connections for votes.
const VOTE_LINES_INTERVAL: Duration = Duration::from_secs(2);

fn random(range: &Range<Duration>) -> Duration {
    range.start + (range.end - range.start).mul_f64(rand::random())
}

impl RaftNode {
    /// Allows this node to become the leader.
    pub(crate) async fn stand_for_election(&self) {
        tokio::time::sleep_until(self.voting.from).await;
        self.voting.stands.store(true, Ordering::SeqCst);
        if self.voters() == [self.id] {
            self.elect().await;
        }
    }

    /// Stands for election after too long a silence. Runs until Raft has stopped.
    pub(super) async fn watch_leader(&self) {
        let patience = &self.voting.patience;
        let (mut since, mut wait, mut failed_count) = (Instant::now(), random(&patience.candidate), 0);
        let mut follows = false;
        while !self.fatal.raised() {
            // So a failover is no longer if the node with the first timeout lags.
            let is_ahead = tokio::select! {
                biased;
                () = tokio::time::sleep_until(since + wait) => false,
                () = self.voting.is_ahead.notified(), if follows => true,
            };
            tokio::time::sleep(GRACE).await;
            let is_news = |heard: &Instant| if is_ahead { heard.elapsed() < patience.tenure } else { *heard > since };
            let heard = self.last_heard().filter(is_news);
            follows = heard.is_some();
            if let Some(heard) = heard {
                (since, wait, failed_count) = (heard, random(&patience.follower), 0);
            } else {
                let doublings = failed_count.min(DOUBLINGS_MAX);
                if !self.is_voting() && self.elect_if(self.would_win()).await {
                    failed_count += 1;
                }
                since = Instant::now();
                wait = random(&patience.candidate) * (1 << doublings);
            }
        }
    }

    /// Keeps a connection to each other voter open, for the next election. Runs until Raft has stopped.
    pub(super) async fn keep_vote_lines_open(&self) {
        // A simulated network has no connections.
        while self.network.dial.carrier.is_none() && !self.fatal.raised() {
            let vote_lines = &self.replication.vote_lines;
            vote_lines.keep_only(|id| self.votes(id));
            let others = self.members().into_iter().filter(|(id, _, votes)| *votes && *id != self.id);
            let open = |(id, addr, _): (u64, String, bool)| async move {
                let peer = self.replication.clone().new_client(id, &BasicNode::new(addr)).await;
                if peer.prepare_votes().await.is_err() {
                    vote_lines.close(id);
                }
            };
            futures::future::join_all(others.map(open)).await;
            tokio::time::sleep(VOTE_LINES_INTERVAL).await;
        }
    }

    /// When this node last heard a leader. A node that must not stand for election always answers now.
    fn last_heard(&self) -> Option<Instant> {
        let leads = self.metrics(|metrics| metrics.state == ServerState::Leader);
        match leads || self.abstains() || !self.voting.stands.load(Ordering::SeqCst) || !self.votes(self.id) {
            true => Some(Instant::now()),
            false => *self.voting.heard.lock(),
        }
    }

    /// For a question and its answer, or for a vote and the winner's first heartbeat.
    fn time_for_messages(&self) -> Duration {
        self.voting.patience.candidate.start + 2 * self.health.peers.lock().round_trip
    }

    /// Whether this node takes part in an election that may still succeed.
    fn is_voting(&self) -> bool {
        let recently = self.time_for_messages();
        self.log.has_held_up_core(recently) || self.voting.granted.lock().is_some_and(|at| at.elapsed() < recently)
    }

    fn own_vote(&self) -> Vote {
        self.log.vote().unwrap_or_else(|| Vote::new(0, 0))
    }

    fn voters(&self) -> Vec<u64> {
        self.metrics(|metrics| metrics.membership_config.membership().voter_ids().collect())
    }

    /// Stands for election, unless another node has been faster while the others were asked. A higher term would
    /// depose that node, and then lose to its longer log.
    pub(super) async fn elect_if(&self, would_win: impl Future<Output = bool>) -> bool {
        let before = self.own_vote();
        let stands = would_win.await && self.own_vote() == before && !self.is_voting() && !self.has_leader();
        if stands {
            self.elect().await;
        }
        stands
    }

    /// Stands for election in the next term, and returns when this node's own vote is on disk.
    async fn elect(&self) {
        let stood = self.raft.trigger().elect(false).await;
        // The core answers after it has saved the vote.
        if stood.is_err() || self.raft.with_raft_state(|_| ()).await.is_err() {
            tracing::debug!("raft has stopped: no election");
        }
    }

    /// Asks the others whether they would vote for this node now. A node that would lose must not disturb a working
    /// leader.
    async fn would_win(&self) -> bool {
        let members: Vec<(u64, String)> = self.members().into_iter().filter(|m| m.2).map(|m| (m.0, m.1)).collect();
        let question =
            VoteQuestion::new(Vote::new(self.own_vote().leader_id.term + 1, self.id), self.log.last_log_id());
        let mut answers = FuturesUnordered::new();
        for (id, addr) in members.iter().filter(|(id, _)| *id != self.id) {
            let (question, mut network) = (&question, self.replication.clone());
            answers.push(async move {
                let peer = network.new_client(*id, &BasicNode::new(addr)).await;
                let asked = tokio::time::timeout(self.time_for_messages(), peer.ask_vote(question, true)).await;
                if asked.is_err() {
                    network.vote_lines.close(*id);
                }
                matches!(asked, Ok(Ok(answer)) if answer.vote_granted).then_some(*id)
            });
        }
        let mut granted = BTreeSet::from([self.id]);
        while !self.is_quorum(&granted) {
            match answers.next().await {
                Some(answer) => granted.extend(answer),
                None => return false,
            }
        }
        true
    }

    /// Whether `nodes` are a quorum. During a change of members this needs a quorum of the old and one of the new
    /// members.
    fn is_quorum(&self, nodes: &BTreeSet<u64>) -> bool {
        let is_most = |voters: &BTreeSet<u64>| MemberView::is_quorum_of(nodes, voters);
        self.metrics(|metrics| metrics.membership_config.membership().get_joint_config().iter().all(is_most))
    }

    /// Whether this node knows of a working leader. Then it votes for nobody else.
    fn has_leader(&self) -> bool {
        let tenure = self.voting.patience.tenure;
        let hears = self.voting.heard.lock().is_some_and(|heard| heard.elapsed() < tenure);
        hears || self.metrics(|metrics| metrics.state == ServerState::Leader && self.has_quorum(metrics, tenure))
    }

    /// Says how this node would vote, without a promise and without a write. The candidate's term does not matter here:
    /// if it is too low, the answer to the real vote tells the candidate the newer term. If it were refused here, a
    /// node with the longest log might never learn that term.
    pub(crate) fn would_vote(&self, question: &VoteQuestion) -> VoteAnswer {
        let (vote, last) = (self.own_vote(), self.log.last_log_id());
        let is_free = !self.has_leader() && !self.is_voting();
        let is_ahead = question.last_log_id < last;
        if is_free && is_ahead {
            self.voting.is_ahead.notify_waiters();
        }
        VoteAnswer::new(vote, last, is_free && !is_ahead)
    }

    /// Votes for the candidate, or refuses.
    ///
    /// # Errors
    /// Raft has stopped.
    pub async fn vote(&self, question: VoteQuestion) -> Result<VoteAnswer, MetadError> {
        if question.leadership_transfer_from.is_none() && self.has_leader() {
            return Ok(VoteAnswer::new(self.own_vote(), self.log.last_log_id(), false));
        }
        if question.vote > self.own_vote() && question.last_log_id >= self.log.last_log_id() {
            *self.voting.granted.lock() = Some(Instant::now());
        }
        // The tenure was checked above. The core must not check it again, because its own tenure is much
        // longer. If the core has a newer vote than the log, it has just voted or heard a leader.
        let question = VoteQuestion { leadership_transfer_from: Some(self.own_vote()), ..question };
        self.raft.vote(question).await.map_err(|error| MetadError::Raft(format!("vote: {error}")))
    }
}
