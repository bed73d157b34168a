//! Join: how a node becomes a member. With `--init` and an empty disk, it creates a new cluster if most peers are empty
//! too. Otherwise it asks the leader for admission.
//!
//! A member with data asks as well, in the background. So the leader learns its store id, and a node that was removed
//! or replaced is told so.

use crate::config::Config;
use crate::error::{Fatal, MetadError};
use crate::identity::ClusterId;
use crate::raft::node::RaftNode;
use crate::raft::peers::channel::Caller;
use crate::raft::peers::dial::{Dial, PeerChannel, refusal};
use crate::rpc::members::standing::Standing;
use crate::store::failure::with_causes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_proto::pb::raft_client::RaftClient;
use holdfast_proto::pb::{JoinAnswer, JoinReply, JoinRequest, WhoReply, WhoRequest};
use holdfast_rules::store::{KvCommit, read};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A peer that has not answered after this time counts as down.
pub(super) const ASK_DEADLINE: Duration = Duration::from_millis(500);
/// A founder that has a majority asks silent peers for this long. One may be a recovered node, with all volumes.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The leader may first have to write a record, or to ask a quorum whether it still leads.
const JOIN_DEADLINE: Duration = Duration::from_secs(4);
/// Short pauses first, so that a new cluster forms quickly. Long ones later, when the node waits for an operator.
const PAUSES: [(u32, Duration); 3] =
    [(100, Duration::from_millis(15)), (300, Duration::from_millis(100)), (u32::MAX, Duration::from_secs(1))];
/// Pause between two questions of a node that already takes part.
const CHECK_PAUSE: Duration = Duration::from_secs(3);

fn pause(round: u32) -> Duration {
    PAUSES.iter().find(|(rounds, _)| round < *rounds).map_or(CHECK_PAUSE, |(_, pause)| *pause)
}

pub struct Join {
    node: Arc<RaftNode>,
    standing: Arc<Standing>,
    caller: Caller,
    addr: String,
    peers: BTreeMap<u64, String>,
    dial: Dial,
    init: bool,
    fatal: Fatal,
    channels: Mutex<BTreeMap<String, RaftClient<PeerChannel>>>,
}

/// What the peers answered, taken together, to a node that wants to found a cluster.
#[derive(Debug, PartialEq, Eq)]
enum Founding {
    /// A peer belongs to a cluster already, so this node must join that one.
    Exists,
    /// Most nodes, this one included, are empty and leave the founding to this node.
    Agreed,
    /// Too few agree. These nodes have not.
    Waits(Vec<u64>),
}

/// `answers`: one for each other peer. None: the peer did not answer.
fn founding(answers: &[(u64, Option<WhoReply>)]) -> Founding {
    if answers.iter().flat_map(|(_, answer)| answer).any(|answer| !answer.cluster.is_empty()) {
        return Founding::Exists;
    }
    // A founder that has given way never founds, so its supporters count for the one that it supports.
    let answer_of = |id: u64| answers.iter().find(|(other, _)| *other == id)?.1.as_ref();
    let agreed = |id: &u64| {
        let supported = std::iter::successors(answer_of(*id), |answer| answer_of(answer.promised_to));
        supported.take(answers.len()).any(|answer| answer.promised)
    };
    let missing: Vec<u64> = answers.iter().map(|(id, _)| *id).filter(|id| !agreed(id)).collect();
    let (all, yes) = (answers.len() + 1, answers.len() + 1 - missing.len());
    if yes * 2 > all { Founding::Agreed } else { Founding::Waits(missing) }
}

impl Join {
    pub fn new(node: Arc<RaftNode>, standing: Arc<Standing>, config: &Config, dial: Dial, fatal: Fatal) -> Join {
        let caller = standing.caller();
        let (addr, peers, init) = (config.advertise.clone(), config.peers.clone(), config.init);
        Join { node, standing, caller, addr, peers, dial, init, fatal, channels: Mutex::default() }
    }

    /// Runs until the process ends.
    pub async fn run(self) {
        if self.init && self.node.blank && self.standing.cluster.get().is_none() && self.found().await {
            return self.keep_asking().await;
        }
        // At once: an earlier start may have brought the state that completes the admission. The cluster may need this
        // node's vote to elect a leader.
        tokio::join!(self.ask(), self.await_admission());
        self.keep_asking().await;
    }

    /// Asks until a leader confirms that this node is a member.
    async fn ask(&self) {
        let mut round = 0;
        // The leader registers its own store itself (background/membership).
        while !(self.node.leadership().is_self && self.standing.serves()) {
            match self.ask_all().await {
                Some((addr, reply)) if self.take(&addr, &reply).await => break,
                Some(_) => {}
                None if self.standing.serves() => {}
                None if self.node.blank && !self.init => {
                    tracing::info!(
                        "waits for a leader to admit this node, whose data directory is empty; if the cluster is new, \
                         start exactly one node with --init"
                    );
                }
                None => tracing::info!("waits for a leader to admit this node"),
            }
            tokio::time::sleep(if self.standing.serves() { CHECK_PAUSE } else { pause(round) }).await;
            round = round.saturating_add(1);
        }
    }

    /// Waits until the state shows this node's own admission, and then lets the node stand for election. Earlier
    /// memberships in the log still count its former store as a voter.
    async fn await_admission(&self) {
        let mut changes = self.node.watch();
        loop {
            match (self.standing.serves(), self.standing.admission_pending()) {
                (true, false) => return,
                (_, true) if self.is_admitted() => break,
                _ => {}
            }
            if !changes.changed().await {
                return;
            }
        }
        match self.standing.complete_admission() {
            Ok(()) => self.node.stand_for_election().await,
            Err(error) => self.fatal.raise(format!("record that this node is admitted: {}", with_causes(&error))),
        }
    }

    fn is_admitted(&self) -> bool {
        match self.node.store().view(|view| read::node(view, self.standing.id)) {
            Ok(record) => record.is_some_and(|record| record.store == Some(self.standing.store)),
            Err(error) => {
                tracing::warn!(%error, "read this node's own record");
                false
            }
        }
    }

    /// A node that does not hear the leader may have been removed.
    async fn keep_asking(&self) {
        loop {
            tokio::time::sleep(CHECK_PAUSE).await;
            if !self.node.is_ready()
                && let Some((addr, reply)) = self.ask_all().await
            {
                self.take(&addr, &reply).await;
            }
        }
    }

    /// Founds a cluster. False: this node must join one instead.
    async fn found(&self) -> bool {
        let (mut round, mut agreed) = (0, None);
        loop {
            if !self.standing.promise(self.standing.id) {
                tracing::info!("leaves it to another node to found the cluster");
                return false;
            }
            let (answers, now) = (self.ask_who().await, tokio::time::Instant::now());
            let has_silent = answers.iter().any(|(_, answer)| answer.is_none());
            match founding(&answers) {
                Founding::Exists => {
                    tracing::warn!("there is a cluster already: this node asks to join it, and creates none");
                    return false;
                }
                Founding::Agreed if has_silent && now < *agreed.get_or_insert(now) + SILENCE_MAX => {}
                Founding::Agreed if self.standing.claim() => break,
                Founding::Agreed => {}
                Founding::Waits(nodes) => {
                    tracing::info!(?nodes, "waits for most of the nodes to found the cluster");
                }
            }
            tokio::time::sleep(pause(round)).await;
            round = round.saturating_add(1);
        }
        let cluster = ClusterId::random();
        let founded = match self.node.found_alone(&self.addr).await {
            Ok(()) => {
                self.standing.begin(cluster, false).map_err(|error| with_causes(&error)).map(|()| self.standing.serve())
            }
            Err(error) => Err(error.to_string()),
        };
        match founded {
            Ok(()) => {
                self.node.stand_for_election().await;
                tracing::info!(%cluster, members = self.peers.len(), "founded a new cluster");
            }
            Err(error) => self.fatal.raise(format!("found the cluster: {error}")),
        }
        true
    }

    async fn ask_who(&self) -> Vec<(u64, Option<WhoReply>)> {
        let ask = |(id, addr): (u64, String)| async move {
            let mut client = self.client(&addr)?;
            let request = self.caller.request(WhoRequest { founder: self.standing.id });
            let asked = tokio::time::timeout(ASK_DEADLINE, client.who(request)).await;
            let answer = asked.ok()?.inspect_err(|status| self.refused(&addr, status)).ok()?;
            Some((id, answer.into_inner()))
        };
        let others = || self.peers.iter().filter(|(id, _)| **id != self.standing.id);
        let asked = others().map(|(id, addr)| ask((*id, addr.clone())));
        let mut said: BTreeMap<_, _> = futures::future::join_all(asked).await.into_iter().flatten().collect();
        others().map(|(id, _)| (*id, said.remove(id))).collect()
    }

    /// Asks all peers at once, and then the leaders that they name. Returns the first answer of a leader.
    async fn ask_all(&self) -> Option<(String, JoinReply)> {
        let mut asked: Vec<String> = Vec::new();
        let mut answers = FuturesUnordered::new();
        for addr in self.peers.values().filter(|addr| **addr != self.addr) {
            asked.push(addr.clone());
            answers.push(self.ask_one(addr.clone()));
        }
        while let Some((addr, reply)) = answers.next().await {
            let Some(reply) = reply else { continue };
            if reply.answer() != JoinAnswer::AskLeader {
                return Some((addr, reply));
            }
            if !reply.leader.is_empty() && reply.leader != self.addr && !asked.contains(&reply.leader) {
                asked.push(reply.leader.clone());
                answers.push(self.ask_one(reply.leader));
            }
        }
        None
    }

    async fn ask_one(&self, addr: String) -> (String, Option<JoinReply>) {
        let request = JoinRequest {
            id: self.standing.id,
            addr: self.addr.clone(),
            store: self.standing.store.to_wire(),
            blank: !self.standing.serves(),
        };
        let Some(mut client) = self.client(&addr) else { return (addr, None) };
        let answer = match tokio::time::timeout(JOIN_DEADLINE, client.join(self.caller.request(request))).await {
            Ok(Ok(answer)) => Some(answer.into_inner()),
            Ok(Err(status)) => {
                self.refused(&addr, &status);
                None
            }
            Err(_) => None,
        };
        (addr, answer)
    }

    fn refused(&self, addr: &str, status: &tonic::Status) {
        let Some(refusal) = refusal(status) else { return };
        tracing::error!("{addr} {refusal}");
        if let Some((id, _)) = self.peers.iter().find(|(_, peer)| *peer == addr) {
            self.node.strangers().note(*id, refusal, tokio::time::Instant::now());
        }
    }

    fn client(&self, addr: &str) -> Option<RaftClient<PeerChannel>> {
        let mut channels = self.channels.lock();
        if let Some(client) = channels.get(addr) {
            return Some(client.clone());
        }
        let client = self
            .dial
            .connect(addr)
            .map_err(|error| tracing::error!(addr, %error, "correct this address in --peers"))
            .ok()?;
        channels.insert(addr.to_owned(), client.clone());
        Some(client)
    }

    /// Acts on a leader's answer. True: this node is a member.
    async fn take(&self, addr: &str, reply: &JoinReply) -> bool {
        if reply.answer() == JoinAnswer::Serve
            && let Err(error) = self.standing.raise_level(reply.level)
        {
            self.fatal.raise(format!("record the cluster's feature level: {}", with_causes(&error)));
            return false;
        }
        match reply.answer() {
            JoinAnswer::Serve if !self.standing.serves() => {
                let Some(cluster) = ClusterId::parse(&reply.cluster) else { return false };
                match self.begin(cluster, reply).await {
                    Ok(()) => tracing::info!(%cluster, leader = addr, "admitted by the leader"),
                    Err(error) => self.fatal.raise(format!("join the cluster: {}", error.one_line())),
                }
            }
            JoinAnswer::Superseded => {
                let why = "a newer data directory of this node has replaced this one, which must not take part again: \
                           empty it and restart the node, and its peers fill it";
                self.fatal.raise(format!("leader {addr} refuses this node: {why}"));
            }
            JoinAnswer::Unknown => {
                tracing::error!(leader = addr, "this node is no member: {}", reply.message);
            }
            JoinAnswer::Wait => {
                tracing::info!(leader = addr, "waits for admission: {}", reply.message)
            }
            JoinAnswer::Serve | JoinAnswer::AskLeader | JoinAnswer::Unspecified => {}
        }
        reply.answer() == JoinAnswer::Serve
    }

    async fn begin(&self, cluster: ClusterId, reply: &JoinReply) -> Result<(), MetadError> {
        self.standing.begin(cluster, true)?;
        self.node.hear_leader(reply.term, reply.leader_id).await?;
        self.standing.serve();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn who(cluster: &str, promised: bool) -> Option<WhoReply> {
        Some(WhoReply { cluster: cluster.to_owned(), promised, ..WhoReply::default() })
    }

    #[test]
    fn a_cluster_is_founded_where_most_know_nothing_and_agree() {
        assert_eq!(founding(&[]), Founding::Agreed);
        assert_eq!(founding(&[(2, who("", true)), (3, None)]), Founding::Agreed);
        assert_eq!(founding(&[(2, None), (3, None)]), Founding::Waits(vec![2, 3]));
        assert_eq!(founding(&[(2, who("", false)), (3, None)]), Founding::Waits(vec![2, 3]));
        assert_eq!(founding(&[(2, None)]), Founding::Waits(vec![2]));
    }

    #[test]
    fn promises_to_a_founder_that_has_given_way_count() {
        let supports = |promised_to| Some(WhoReply { promised_to, ..WhoReply::default() });
        let with = |second| founding(&[(2, second), (3, supports(2)), (4, supports(3)), (5, None)]);
        assert_eq!(with(who("", true)), Founding::Agreed);
        assert_eq!(with(supports(2)), Founding::Waits(vec![2, 3, 4, 5]));
    }

    #[test]
    fn no_cluster_is_founded_beside_one_that_any_peer_belongs_to() {
        assert_eq!(founding(&[(2, who("", true)), (3, who("aa", false))]), Founding::Exists);
    }

    #[test]
    fn asking_starts_often_and_becomes_rare() {
        assert!(pause(0) < pause(150) && pause(150) < pause(100_000));
    }
}
