//! Pure: decides from the checks whether this node is sick, whether it abstains from leading, and whether it may stop.
//! A sick node steps back only while the other voters are a healthy majority.

use crate::store::disk_ops::{Direction, Oldest};
use holdfast_daemon::sickness::Sickness;
use std::time::Duration;

/// With this, clients go on about five seconds after a disk began to hang.
const DISK_WAIT_MAX: Duration = Duration::from_secs(3);
/// Longer, so that a disk that blocks the threads is named as the cause.
const BLOCKED_MAX: Duration = Duration::from_secs(5);
/// So many rounds in a row must lose their large requests. Ordinary packet loss does not do that.
const LOSSY_ROUNDS_MIN: u32 = 3;

/// What this node has found out about itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct Findings {
    pub oldest_disk_op: Option<Oldest>,
    pub disk_fails: bool,
    /// How long the threads for clients or the thread of Raft have made no progress.
    pub blocked_for: Duration,
    pub loses_large_packets: bool,
}

impl Findings {
    /// `before`: the last result. Threads that have waited for a sick disk need a moment after its recovery.
    pub fn sickness(&self, before: Option<Sickness>) -> Option<Sickness> {
        let hung = self.oldest_disk_op.filter(|oldest| oldest.age >= DISK_WAIT_MAX);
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

/// What another node says about itself. A node of version 0.5 says nothing, and has the default.
#[derive(Clone, Copy, Debug, Default)]
pub struct PeerHealth {
    pub sickness: Option<Sickness>,
    pub is_slow: bool,
    pub is_ready: bool,
    pub term: u64,
}

/// The outcome of a large request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Echo {
    Returned,
    /// It failed at once, so its size was not the cause.
    Refused,
    Lost,
}

#[derive(Clone, Copy, Debug)]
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
}

impl Judge {
    /// `term`: as this node's core knows it. `others`: one answer for each other voter.
    pub fn judge(&mut self, sickness: Option<Sickness>, term: u64, others: &[PeerAnswer]) -> Verdict {
        let voters_count = others.len() + 1;
        let are_majority = |counts: &dyn Fn(&PeerHealth, Echo) -> bool| {
            let counted = others.iter().filter(|other| other.health.is_some_and(|health| counts(&health, other.echo)));
            counted.count() * 2 > voters_count
        };

        // The node at the other end of a single bad link may be the culprit, and a slow node answers late anyway.
        let is_lossy = are_majority(&|health, echo| echo == Echo::Lost && !health.is_slow);
        let are_all_lost = !others.is_empty() && others.iter().all(|other| other.echo != Echo::Returned);
        let stays_lossy = self.lossy_rounds >= LOSSY_ROUNDS_MIN && are_all_lost;
        self.lossy_rounds = if is_lossy || stays_lossy { self.lossy_rounds.saturating_add(1) } else { 0 };

        let is_healthy = |health: &PeerHealth| health.sickness.is_none() && !health.is_slow;
        let has_successor = are_majority(&|health, _| is_healthy(health));
        // A core that waits for the disk does not learn that it was deposed.
        let is_deposed = others.iter().filter_map(|other| other.health).any(|health| health.term > term);

        if !sickness.is_some_and(Sickness::is_of_disk) {
            self.dispensable_rounds = 0;
        } else if are_majority(&|health, _| is_healthy(health) && health.is_ready) {
            self.dispensable_rounds = self.dispensable_rounds.saturating_add(1);
        }
        let loses_large_packets = self.lossy_rounds >= LOSSY_ROUNDS_MIN;
        Verdict {
            loses_large_packets,
            abstains: (sickness.is_some() || loses_large_packets) && (has_successor || is_deposed),
            dispensable_rounds: self.dispensable_rounds,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERM: u64 = 7;
    const HUNG: Option<Sickness> = Some(Sickness::DiskWritesHang);
    const WELL: PeerHealth = PeerHealth { sickness: None, is_slow: false, is_ready: true, term: TERM };
    const HEALTHY: PeerAnswer = PeerAnswer { id: 2, health: Some(WELL), echo: Echo::Returned };
    const DOWN: PeerAnswer = PeerAnswer { id: 3, health: None, echo: Echo::Lost };
    const SLOW: PeerAnswer = PeerAnswer { health: Some(PeerHealth { is_slow: true, ..WELL }), ..HEALTHY };
    const LOSSY: PeerAnswer = PeerAnswer { echo: Echo::Lost, ..HEALTHY };

    fn after_rounds(judge: &mut Judge, count: u32, sickness: Option<Sickness>, others: &[PeerAnswer]) -> Verdict {
        (0..count).map(|_| judge.judge(sickness, TERM, others)).fold(Verdict::default(), |_, newest| newest)
    }

    #[test]
    fn a_sick_node_steps_back_only_for_a_healthy_majority() {
        let verdict = |others: &[PeerAnswer]| after_rounds(&mut Judge::default(), 30, HUNG, others);
        let steps_back = Verdict { abstains: true, dispensable_rounds: 30, loses_large_packets: false };
        assert_eq!(verdict(&[HEALTHY, HEALTHY]), steps_back);
        assert_eq!(verdict(&[HEALTHY, HEALTHY, HEALTHY, DOWN]), steps_back);
        assert_eq!(verdict(&[]), Verdict::default(), "it is the only node");
        assert_eq!(verdict(&[HEALTHY]), Verdict::default(), "one of two is no majority");
        assert_eq!(verdict(&[HEALTHY, DOWN]), Verdict::default());
        assert_eq!(verdict(&[SLOW, SLOW]), Verdict::default(), "all share one disk");
    }

    #[test]
    fn the_end_of_a_long_stall_of_all_disks_stops_no_node() {
        let mut judge = Judge::default();
        after_rounds(&mut judge, 100, HUNG, &[SLOW, SLOW]);
        assert_eq!(judge.judge(HUNG, TERM, &[HEALTHY, HEALTHY]).dispensable_rounds, 1);
        assert_eq!(judge.judge(None, TERM, &[HEALTHY, HEALTHY]), Verdict::default());
    }

    #[test]
    fn a_deposed_leader_does_not_claim_to_lead_when_its_successor_is_slow() {
        let successor = PeerAnswer { health: Some(PeerHealth { is_slow: true, term: TERM + 1, ..WELL }), ..HEALTHY };
        assert!(Judge::default().judge(HUNG, TERM, &[successor, HEALTHY]).abstains);
    }

    #[test]
    fn only_the_node_whose_links_all_lose_large_packets_is_blamed() {
        let blamed =
            |count, others: &[PeerAnswer]| after_rounds(&mut Judge::default(), count, None, others).loses_large_packets;
        let overloaded = PeerAnswer { echo: Echo::Lost, ..SLOW };
        assert!(blamed(LOSSY_ROUNDS_MIN, &[LOSSY, LOSSY]));
        assert!(!blamed(LOSSY_ROUNDS_MIN - 1, &[LOSSY, LOSSY]));
        assert!(!blamed(30, &[LOSSY, HEALTHY]));
        assert!(!blamed(30, &[DOWN, DOWN]), "small packets are lost too");
        assert!(!blamed(30, &[overloaded, overloaded]));
    }

    #[test]
    fn large_packets_count_as_lost_until_one_returns() {
        let mut judge = Judge::default();
        after_rounds(&mut judge, LOSSY_ROUNDS_MIN, None, &[LOSSY, LOSSY]);
        assert!(judge.judge(None, TERM, &[LOSSY, LOSSY]).abstains);
        assert!(judge.judge(None, TERM, &[DOWN, LOSSY]).loses_large_packets);
        assert!(!judge.judge(None, TERM, &[DOWN, HEALTHY]).loses_large_packets);
    }

    #[test]
    fn a_disk_that_blocks_the_threads_is_named_as_the_cause() {
        let blocked = Findings { blocked_for: BLOCKED_MAX, ..Findings::default() };
        let reading = |age| Findings { oldest_disk_op: Some(Oldest { direction: Direction::Read, age }), ..blocked };
        assert_eq!(reading(DISK_WAIT_MAX).sickness(None), Some(Sickness::DiskReadsHang));
        assert_eq!(reading(DISK_WAIT_MAX / 2).sickness(None), Some(Sickness::ThreadsBlocked));
        assert_eq!(blocked.sickness(HUNG), HUNG);
        assert_eq!(Findings::default().sickness(HUNG), None);
    }
}
