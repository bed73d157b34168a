//! Compares the clocks of all members, on every node. It keeps the cluster's clock near the clocks of most voters, and
//! reports this node as unfit to lead while its own clock is far off. The same answers say which peers are fit to lead,
//! which have a full disk, and which feature levels they know.

use super::join::ASK_DEADLINE;
use crate::cluster_clock::{ClusterClock, to_ns};
use crate::disk_room::DiskRoom;
use crate::fitness::{Concern, Fitness};
use crate::raft::node::RaftNode;
use crate::raft::peers::dial::{Dial, PeerChannel};
use crate::raft::peers::peer_levels::levels_in;
use holdfast_proto::pb::ProbeRequest;
use holdfast_proto::pb::raft_client::RaftClient;
use holdfast_rules::store::{KvCommit, read};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Long, because the cluster's clock runs by a monotonic clock in between.
const INTERVAL: Duration = Duration::from_secs(2);
/// The first rounds after a start come faster, until every member has answered.
const FIRST_INTERVAL: Duration = Duration::from_millis(250);
const FIRST_ROUNDS: u32 = 20;
/// A clock is wrong when it is off by more than the first value, and right again below the second.
const FAR_NS: i64 = 1_000_000_000;
const NEAR_NS: i64 = 500_000_000;

pub struct ClockWatch {
    pub node: Arc<RaftNode>,
    /// From this node's configuration.
    pub peers: BTreeMap<u64, String>,
    pub dial: Dial,
    pub clock: Arc<ClusterClock>,
    pub fitness: Arc<Fitness>,
    pub room: Arc<DiskRoom>,
}

/// What one peer answered.
struct Answer {
    id: u64,
    /// How far its clock is ahead of the cluster's clock. The error is at most half the round trip.
    ahead_ns: i64,
    fit: bool,
    tight: bool,
}

/// What is remembered from round to round.
#[derive(Default)]
struct Memory {
    clients: BTreeMap<String, RaftClient<PeerChannel>>,
    /// Members that have answered since this process started: they understand `LogEntry.sets_clock`.
    answered: BTreeSet<u64>,
}

impl ClockWatch {
    /// Runs until the process ends.
    pub async fn run(self) {
        let mut memory = Memory::default();
        let mut round: u32 = 0;
        loop {
            let missing = self.round(&mut memory).await;
            round = round.saturating_add(1);
            let hurries = !missing.is_empty() && round < FIRST_ROUNDS;
            tokio::time::sleep(if hurries { FIRST_INTERVAL } else { INTERVAL }).await;
        }
    }

    /// Asks all other members once. Returns those that have never answered.
    async fn round(&self, memory: &mut Memory) -> Vec<u64> {
        let mut members = self.node.members();
        if members.is_empty() {
            // A node that was just admitted accepts its leader's calls only once it knows the leader's version.
            members = self.peers.iter().map(|(id, addr)| (*id, addr.clone(), false)).collect();
        }
        let others = || members.iter().filter(|(id, ..)| *id != self.node.id);
        memory.clients.retain(|addr, _| others().any(|(_, known, _)| known == addr));
        let asked = others().filter_map(|(id, addr, _)| Some(self.ask(*id, addr, self.client(addr, memory)?)));
        let asked: Vec<_> = asked.collect();
        let answers: Vec<Answer> = futures::future::join_all(asked).await.into_iter().flatten().collect();

        let votes = |id: u64| members.iter().any(|(member, _, voter)| *member == id && *voter);
        let voters = || answers.iter().filter(|answer| votes(answer.id));
        let voter_count = members.iter().filter(|(.., voter)| *voter).count();
        let ahead: Vec<i64> = voters().map(|answer| answer.ahead_ns).chain([self.clock.wall_ahead_ns()]).collect();
        self.clock.follow(&ahead, voter_count);
        self.fitness.set_fit_peers(voters().filter(|answer| answer.fit).map(|answer| answer.id).collect());
        self.room.set_tight_peers(voters().filter(|answer| answer.tight).map(|answer| answer.id).collect());
        self.judge(self.clock.wall_ahead_ns());

        memory.answered.extend(answers.iter().map(|answer| answer.id));
        let missing: Vec<u64> = others().map(|(id, ..)| *id).filter(|id| !memory.answered.contains(id)).collect();
        self.clock.set_may_set_state(missing.is_empty());
        self.complain(&missing);
        missing
    }

    fn client(&self, addr: &str, memory: &mut Memory) -> Option<RaftClient<PeerChannel>> {
        if let Some(client) = memory.clients.get(addr) {
            return Some(client.clone());
        }
        // raft/peers/network reports an address that cannot be used.
        let client = self.dial.connect(addr).ok()?;
        memory.clients.insert(addr.to_owned(), client.clone());
        Some(client)
    }

    async fn ask(&self, id: u64, addr: &str, mut client: RaftClient<PeerChannel>) -> Option<Answer> {
        let request = self.node.caller_to(id).request(ProbeRequest {});
        let asked_ns = self.clock.now_ns();
        let Ok(Ok(reply)) = tokio::time::timeout(ASK_DEADLINE, client.probe(request)).await else {
            self.node.addresses.failed(id, addr);
            return None;
        };
        let reply = reply.into_inner();
        self.node.peer_levels().note(id, levels_in(&reply));
        let answered_ns = self.clock.now_ns();
        let between_ns = asked_ns + (answered_ns - asked_ns) / 2;
        let ahead_ns = to_ns(reply.time?).saturating_sub(between_ns);
        Some(Answer { id, ahead_ns, fit: reply.unfit.is_empty(), tight: reply.tight })
    }

    fn judge(&self, ahead_ns: i64) {
        metrics::gauge!(crate::metrics::CLOCK_AHEAD_SECONDS).set(ahead_ns as f64 / 1e9);
        let was_far = self.fitness.unfit_for(Concern::Clock);
        self.fitness.report(Concern::Clock, is_far(ahead_ns, was_far).then(|| reason(ahead_ns)));
    }

    /// On the leader: says why the cluster's clock, which is ahead, cannot be set back yet.
    fn complain(&self, missing: &[u64]) {
        if missing.is_empty() || !self.node.leadership().is_self {
            return;
        }
        let state = self.node.store().view(read::clock).unwrap_or_default();
        let ahead_ns = to_ns(state.into()).saturating_sub(self.clock.now_ns());
        if ahead_ns > FAR_NS {
            tracing::warn!(
                ahead_s = ahead_ns / FAR_NS,
                nodes = ?missing,
                "new files get times in the future, until these nodes run and have this version"
            );
        }
    }
}

fn is_far(ahead_ns: i64, was_far: bool) -> bool {
    ahead_ns.saturating_abs() > if was_far { NEAR_NS } else { FAR_NS }
}

fn reason(ahead_ns: i64) -> String {
    let seconds = ahead_ns.saturating_abs() as f64 / 1e9;
    let side = if ahead_ns > 0 { "ahead of" } else { "behind" };
    format!("its clock is {seconds:.1} s {side} the clocks of most nodes: correct it, and keep it right with NTP")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_drifts_is_far_beyond_a_second_and_near_again_below_half_of_one() {
        let mut far = false;
        let judged = [0, 900, 1_100, 900, 600, 400, 900, -1_100, -600, -400].map(|ms| {
            far = is_far(ms * 1_000_000, far);
            far
        });
        assert_eq!(judged, [false, false, true, true, true, false, false, true, true, false]);
    }

    #[test]
    fn the_reason_says_how_far_and_on_which_side() {
        assert!(reason(7_200_000_000_000).starts_with("its clock is 7200.0 s ahead of"));
        assert!(reason(-1_500_000_000).starts_with("its clock is 1.5 s behind"));
    }
}
