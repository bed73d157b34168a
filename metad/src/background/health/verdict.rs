//! Pure: decides from the checks whether this node is sick, whether it abstains from leading, and whether it may stop.
//! A sick node steps back only for a majority that is clearly better, and only as long as that finds a leader.

use crate::raft::node::health::SYNC_TIME_MAX;
use crate::store::disk_ops::{Direction, Oldest};
use holdfast_daemon::status::nodes::time_for_syncs;
use holdfast_daemon::status::sickness::Sickness;
use std::time::Duration;

/// With this, clients go on about five seconds after a disk began to hang.
const DISK_WAIT_MAX: Duration = Duration::from_secs(3);
/// Longer, so that a disk that blocks the threads is named as the cause.
const BLOCKED_MAX: Duration = Duration::from_secs(5);
/// So many rounds in a row must lose their large requests. Ordinary packet loss does not do that.
const LOSSY_ROUNDS_MIN: u32 = 3;
/// One wait for a disk is clearly longer than another from this factor on. Less is the jitter of a shared disk.
const CLEARLY: u32 = 3;
/// Rounds that fast disks get to elect a successor. A round takes a second.
const ELECTION_ROUNDS: u64 = 4;
/// If they have not, the sick node takes part for so many rounds before it steps back again.
const STANDING_ROUNDS: u64 = 60;

/// What this node has found out about itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct Findings {
    pub oldest_disk_op: Option<Oldest>,
    /// The longest recent disk operation that has ended.
    pub usual_sync: Duration,
    pub disk_fails: bool,
    /// How long the threads for clients or the thread of Raft have made no progress.
    pub blocked_for: Duration,
    pub loses_large_packets: bool,
}

impl Findings {
    /// Slow syncs only delay changes. Slow reads and blocked threads delay everything, so they get no more time.
    fn wait_max(&self, direction: Direction) -> Duration {
        match direction == Direction::Write && self.blocked_for < DISK_WAIT_MAX {
            true => (CLEARLY * self.usual_sync).clamp(DISK_WAIT_MAX, SYNC_TIME_MAX),
            false => DISK_WAIT_MAX,
        }
    }

    /// `before`: the last result. Threads that have waited for a sick disk need a moment after its recovery.
    pub(crate) fn sickness(&self, before: Option<Sickness>) -> Option<Sickness> {
        let hung = self.oldest_disk_op.filter(|oldest| oldest.age >= self.wait_max(oldest.direction));
        match hung.map(|oldest| oldest.direction) {
            Some(Direction::Write) => Some(Sickness::DiskWritesHang),
            Some(Direction::Read) => Some(Sickness::DiskReadsHang),
            None if self.disk_fails => Some(Sickness::DiskFails),
            None if self.blocked_for >= BLOCKED_MAX => {
                before.filter(|before| before.is_of_disk()).or(Some(Sickness::ThreadsBlocked))
            }
            None => self.loses_large_packets.then_some(Sickness::LargePacketsLost),
        }
    }
}

/// This node, at the beginning of a round.
#[derive(Clone, Copy, Debug)]
pub struct Own {
    pub id: u64,
    /// As its core knows it.
    pub term: u64,
    pub sickness: Option<Sickness>,
    pub disk_wait: Duration,
}

/// What another node says about itself.
#[derive(Clone, Debug, Default)]
pub struct PeerHealth {
    pub sickness: Option<Sickness>,
    pub sync_time: Duration,
    pub is_overloaded: bool,
    pub is_ready: bool,
    pub term: u64,
    pub leader: Option<u64>,
    pub unreached: Vec<u64>,
    pub round_trip: Duration,
}

impl PeerHealth {
    fn is_clearly_better_than(&self, own: &Own) -> bool {
        let waits_for_disk = matches!(own.sickness, Some(Sickness::DiskWritesHang | Sickness::DiskReadsHang));
        let is_faster = !waits_for_disk || CLEARLY * self.sync_time < own.disk_wait;
        is_faster && self.sickness.is_none() && !self.is_overloaded
    }
}

/// The outcome of a large request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Echo {
    Returned,
    /// It failed at once, so its size was not the cause.
    Refused,
    Lost,
}

#[derive(Clone, Debug)]
pub struct PeerAnswer {
    pub id: u64,
    /// None: the small request got no answer.
    pub health: Option<PeerHealth>,
    pub echo: Echo,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub loses_large_packets: bool,
    pub abstains: bool,
    /// Rounds since the disk fell sick in which the other voters worked without this node.
    pub dispensable_rounds: u32,
}

#[derive(Default)]
pub struct Judge {
    lossy_rounds: u32,
    dispensable_rounds: u32,
    /// Rounds in a row in which this node has abstained, and no other one has led.
    leaderless_rounds: u64,
    /// Rounds that are left until this node may abstain again.
    standing_rounds: u64,
}

/// The voters that answered, with their ids.
type Voters<'a> = Vec<(u64, &'a PeerHealth)>;

/// How many votes the best connected of these voters can get from them.
fn votes_max(voters: &Voters<'_>) -> usize {
    let votes_for = |(candidate, of_candidate): &(u64, &PeerHealth)| {
        let reached = voters.iter().filter(|(voter, _)| !of_candidate.unreached.contains(voter));
        reached.filter(|(_, of_voter)| !of_voter.unreached.contains(candidate)).count()
    };
    voters.iter().map(votes_for).max().unwrap_or(0)
}

fn quorum(others: &[PeerAnswer]) -> usize {
    let voters_count = others.len() + 1;
    voters_count / 2 + 1
}

impl Judge {
    /// `others`: one answer for each other voter.
    pub fn judge(&mut self, own: Own, others: &[PeerAnswer]) -> Verdict {
        let loses_large_packets = self.loses_large_packets(others);
        if own.sickness.is_none() && !loses_large_packets {
            *self = Judge { lossy_rounds: self.lossy_rounds, ..Judge::default() };
            return Verdict::default();
        }
        let answered = || others.iter().filter_map(|other| Some((other.id, other.health.as_ref()?)));
        let better: Voters<'_> = answered().filter(|(_, health)| health.is_clearly_better_than(&own)).collect();
        let follows_another = |health: &PeerHealth| health.leader.is_some_and(|leader| leader != own.id);

        let working = better.iter().filter(|(_, health)| health.is_ready && follows_another(health));
        if !own.sickness.is_some_and(Sickness::is_of_disk) {
            self.dispensable_rounds = 0;
        } else if working.count() >= quorum(others) {
            self.dispensable_rounds = self.dispensable_rounds.saturating_add(1);
        }

        let can_elect = votes_max(&better) >= quorum(others);
        let abstains = match answered().filter(|(_, health)| follows_another(health)).map(|(_, it)| it.term).max() {
            Some(term) => {
                self.leaderless_rounds = 0;
                // A blocked core does not learn that it was deposed.
                can_elect || term > own.term
            }
            None => can_elect && self.waits_for_successor(&better),
        };
        Verdict { loses_large_packets, abstains, dispensable_rounds: self.dispensable_rounds }
    }

    /// Counts a round without another leader. False: the others have had their time.
    fn waits_for_successor(&mut self, better: &Voters<'_>) -> bool {
        if self.standing_rounds > 0 {
            self.standing_rounds -= 1;
            return false;
        }
        let sync_time = better.iter().map(|(_, health)| health.sync_time).max().unwrap_or_default();
        self.leaderless_rounds += 1;
        if self.leaderless_rounds >= ELECTION_ROUNDS + time_for_syncs(sync_time.as_millis() as u32).as_secs() {
            self.leaderless_rounds = 0;
            self.standing_rounds = STANDING_ROUNDS;
        }
        true
    }

    fn loses_large_packets(&mut self, others: &[PeerAnswer]) -> bool {
        // The node at the other end of a single bad link may be the culprit, and an overloaded one answers late anyway.
        let lost = others.iter().filter(|other| other.echo == Echo::Lost).filter_map(|other| other.health.as_ref());
        let is_lossy = lost.filter(|health| !health.is_overloaded).count() >= quorum(others);
        let are_all_lost = !others.is_empty() && others.iter().all(|other| other.echo != Echo::Returned);
        let stays_lossy = self.lossy_rounds >= LOSSY_ROUNDS_MIN && are_all_lost;
        self.lossy_rounds = if is_lossy || stays_lossy { self.lossy_rounds.saturating_add(1) } else { 0 };
        self.lossy_rounds >= LOSSY_ROUNDS_MIN
    }
}

#[cfg(test)]
#[path = "verdict_test.rs"]
mod tests;
