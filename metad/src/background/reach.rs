//! On the leader: checks whether the other voters can connect to it. Heartbeats go out even if no client can come in.
//! When most voters cannot connect, several times in a row, the leader reports itself unfit and hands over to a voter
//! that most can reach.
//!
//! The leader asks the voters in turn, and all of them once one has failed. The view of a single client or follower
//! changes nothing. If leadership comes back twice within seconds, all nodes fail this check. The node then keeps the
//! lead, and logs an error. A handshake says nothing about hung disks or lost large packets: background/health finds
//! those.

use crate::fitness::{Concern, Fitness};
use crate::raft::node::RaftNode;
use crate::raft::peers::channel::Caller;
use crate::raft::peers::dial::{Dial, PeerChannel};
use crate::raft::peers::reach::CONNECT_DEADLINE;
use crate::rpc::clients::push::Hub;
use futures::future::join_all;
use holdfast_proto::pb::ReachRequest;
use holdfast_proto::pb::raft_client::RaftClient;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// Between two questions while all is well.
const INTERVAL: Duration = Duration::from_millis(250);
/// The same interval for a leader without client requests in the last `IDLE_AFTER`.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_AFTER: Duration = Duration::from_secs(10);
/// This many rounds must fail after the first suspicion. Lost packets rarely fail two in a row.
const FAILED_ROUNDS: u32 = 2;
/// A voter tries to connect for `CONNECT_DEADLINE`, and then answers.
const ANSWER_DEADLINE: Duration = CONNECT_DEADLINE.saturating_mul(2);
/// With fewer voters there is no majority without this node.
const VOTERS_MIN: usize = 3;

/// For each voter that answered: the members that it could not connect to.
type Unreached = BTreeMap<u64, BTreeSet<u64>>;

/// None: enough voters can connect to `leader`. Otherwise the voters that most others can connect to.
fn judge(leader: u64, voters: &BTreeSet<u64>, unreached: &Unreached) -> Option<BTreeSet<u64>> {
    let quorum = voters.len() / 2 + 1;
    if unreached.values().filter(|ids| ids.contains(&leader)).count() < quorum {
        return None;
    }
    // Two more than the others say: the leader has just reached each voter that answered, and each voter reaches
    // itself.
    let callers = |id: &u64| 2 + unreached.iter().filter(|(by, ids)| *by != id && !ids.contains(id)).count();
    let most = unreached.keys().map(callers).max().filter(|most| *most >= quorum)?;
    Some(unreached.keys().copied().filter(|id| callers(id) == most).collect())
}

type Clients = BTreeMap<u64, RaftClient<PeerChannel>>;

pub struct ReachWatch {
    pub hub: Arc<Hub>,
    pub node: Arc<RaftNode>,
    pub caller: Caller,
    pub dial: Dial,
    pub fitness: Arc<Fitness>,
}

impl ReachWatch {
    /// Runs until the process ends.
    pub async fn run(self) {
        let (mut clients, mut turn) = (Clients::new(), 0);
        let mut asked = (0, Instant::now());
        loop {
            let (count, now) = (self.hub.asked_count.load(Ordering::Relaxed), Instant::now());
            if count != asked.0 {
                asked = (count, now);
            }
            let next_round = now + if now - asked.1 > IDLE_AFTER { IDLE_INTERVAL } else { INTERVAL };
            if self.voters(&mut clients).is_some() {
                turn += 1;
                if self.is_suspect(&clients, turn).await {
                    self.look_closely(&mut clients).await;
                }
            }
            tokio::time::sleep_until(next_round).await;
        }
    }

    /// Asks one voter, a different one each time. True: it could not connect to this node.
    async fn is_suspect(&self, clients: &Clients, turn: usize) -> bool {
        let Some((id, client)) = clients.iter().nth(turn % clients.len().max(1)) else { return false };
        let asked = Clients::from([(*id, client.clone())]);
        let unreached = self.ask(&asked, vec![self.node.id]).await;
        unreached.values().any(|ids| ids.contains(&self.node.id))
    }

    /// Asks all voters until enough of them can connect to this node again, or another node leads.
    async fn look_closely(&self, clients: &mut Clients) {
        let mut failed_rounds = 0;
        loop {
            let next_round = Instant::now() + CONNECT_DEADLINE;
            let Some(voters) = self.voters(clients) else { break };
            let unreached = self.ask(clients, voters.iter().copied().collect()).await;
            let Some(better) = judge(self.node.id, &voters, &unreached) else { break };
            failed_rounds += 1;
            self.report((failed_rounds >= FAILED_ROUNDS).then_some(better), clients);
            tokio::time::sleep_until(next_round).await;
        }
        self.report(None, clients);
    }

    /// `better`: the voters that most can connect to. None: this node is reachable.
    fn report(&self, better: Option<BTreeSet<u64>>, clients: &Clients) {
        self.node.reachable.store(better.is_none(), Ordering::SeqCst);
        let peers = || clients.keys().copied();
        self.fitness
            .set_unreached_peers(better.iter().flat_map(|better| peers().filter(|id| !better.contains(id))).collect());
        let why = "most voters cannot open a connection to this node: check its network and firewall";
        self.fitness.report(Concern::Reach, better.map(|_| why.to_owned()));
    }

    /// All voters, and clients for the others. None: this node does not lead, or has no voter to hand over to.
    fn voters(&self, clients: &mut Clients) -> Option<BTreeSet<u64>> {
        let voters: BTreeMap<u64, String> =
            self.node.members().into_iter().filter(|(.., votes)| *votes).map(|(id, addr, _)| (id, addr)).collect();
        if !self.node.leadership().is_self || voters.len() < VOTERS_MIN {
            clients.clear();
            return None;
        }
        clients.retain(|id, _| voters.contains_key(id));
        for (id, addr) in voters.iter().filter(|(id, _)| **id != self.node.id) {
            // raft/peers/network reports an address that cannot be used.
            if !clients.contains_key(id)
                && let Ok(client) = self.dial.connect(addr)
            {
                clients.insert(*id, client);
            }
        }
        Some(voters.into_keys().collect())
    }

    /// Asks each voter which of the members `ids` it cannot connect to.
    async fn ask(&self, clients: &Clients, ids: Vec<u64>) -> Unreached {
        let ask = async |(id, client): (&u64, &RaftClient<PeerChannel>)| {
            let request = self.caller.request(ReachRequest { ids: ids.clone() });
            let answer = tokio::time::timeout(ANSWER_DEADLINE, client.clone().reach(request)).await.ok()?.ok()?;
            Some((*id, answer.into_inner()))
        };
        let answers: Vec<_> = join_all(clients.iter().map(ask)).await.into_iter().flatten().collect();
        let term = self.node.leadership().term;
        if let Some((_, newer)) = answers.iter().find(|(_, answer)| answer.term > term && answer.leader != 0)
            && let Err(error) = self.node.hear_leader(newer.term, newer.leader).await
        {
            tracing::debug!(%error, "hear of a new leader");
        }
        answers.into_iter().map(|(id, answer)| (id, answer.unreached.into_iter().collect())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(voters: u64, unreached: &[(u64, &[u64])]) -> Option<Vec<u64>> {
        let unreached = unreached.iter().map(|(by, ids)| (*by, ids.iter().copied().collect())).collect();
        judge(1, &(1..=voters).collect(), &unreached).map(|better| better.into_iter().collect())
    }

    #[test]
    fn only_a_majority_that_cannot_call_the_leader_counts() {
        assert_eq!(judged(3, &[(2, &[]), (3, &[])]), None);
        assert_eq!(judged(3, &[(2, &[1]), (3, &[])]), None);
        assert_eq!(judged(3, &[(2, &[1])]), None, "node 3 is down: without node 1 there is no quorum");
        assert_eq!(judged(3, &[(2, &[1]), (3, &[1])]), Some(vec![2, 3]));
        assert_eq!(judged(5, &[(2, &[1]), (3, &[1]), (4, &[]), (5, &[])]), None);
        assert_eq!(judged(5, &[(2, &[1]), (3, &[1]), (4, &[1]), (5, &[])]), Some(vec![2, 3, 4, 5]));
    }

    #[test]
    fn the_successor_is_one_that_most_can_call() {
        assert_eq!(judged(3, &[(2, &[1]), (3, &[1, 2])]), Some(vec![3]));
        assert_eq!(judged(5, &[(2, &[1, 3, 4, 5]), (3, &[1, 4, 5]), (4, &[1, 5])]), Some(vec![2]));
    }
}
