//! Tests of background/health/verdict. This node has the id 1.

use super::*;

const TERM: u64 = 7;
const SECOND: Duration = Duration::from_secs(1);
const WELL: Own = Own { id: 1, term: TERM, sickness: None, disk_wait: Duration::ZERO };
const HUNG: Own = Own { sickness: Some(Sickness::DiskWritesHang), disk_wait: DISK_WAIT_MAX, ..WELL };
const DOWN: PeerAnswer = PeerAnswer { id: 5, health: None, echo: Echo::Lost };

fn peer(id: u64, change: impl FnOnce(&mut PeerHealth)) -> PeerAnswer {
    let mut health = PeerHealth { is_ready: true, term: TERM, leader: Some(2), ..Default::default() };
    change(&mut health);
    PeerAnswer { id, health: Some(health), echo: Echo::Returned }
}

fn healthy(id: u64) -> PeerAnswer {
    peer(id, |_| ())
}

fn slow(id: u64) -> PeerAnswer {
    peer(id, |health| health.sync_time = 2 * SECOND)
}

fn lossy(id: u64) -> PeerAnswer {
    PeerAnswer { echo: Echo::Lost, ..healthy(id) }
}

fn after_rounds(judge: &mut Judge, count: u32, own: Own, others: &[PeerAnswer]) -> Verdict {
    (0..count).map(|_| judge.judge(own, others)).fold(Verdict::default(), |_, newest| newest)
}

#[test]
fn a_sick_node_steps_back_only_for_a_healthy_majority() {
    let verdict = |others: &[PeerAnswer]| after_rounds(&mut Judge::default(), 30, HUNG, others);
    let steps_back = Verdict { abstains: true, dispensable_rounds: 30, loses_large_packets: false };
    assert_eq!(verdict(&[2, 3].map(healthy)), steps_back);
    assert_eq!(verdict(&[healthy(2), healthy(3), healthy(4), DOWN]), steps_back);
    assert_eq!(verdict(&[]), Verdict::default(), "it is the only node");
    assert_eq!(verdict(&[healthy(2)]), Verdict::default(), "one of two is no majority");
    assert_eq!(verdict(&[healthy(2), DOWN]), Verdict::default());
    assert_eq!(verdict(&[2, 3].map(slow)), Verdict::default(), "all share one disk");
}

#[test]
fn slow_disks_are_better_than_one_that_hangs_for_long_or_than_blocked_threads() {
    for own in [Own { disk_wait: 7 * SECOND, ..HUNG }, Own { sickness: Some(Sickness::ThreadsBlocked), ..WELL }] {
        assert!(Judge::default().judge(own, &[2, 3].map(slow)).abstains);
    }
}

#[test]
fn a_sick_leader_neither_steps_down_nor_exits_if_its_followers_cannot_reach_each_other() {
    let follower = |id, unreached: &[u64]| {
        peer(id, |health| {
            health.leader = Some(1);
            health.unreached = unreached.to_vec();
        })
    };
    assert_eq!(Judge::default().judge(HUNG, &[follower(2, &[3]), follower(3, &[])]), Verdict::default());
    assert!(Judge::default().judge(HUNG, &[follower(2, &[1]), follower(3, &[1])]).abstains);
}

#[test]
fn a_sick_leader_stands_again_if_no_successor_appears() {
    let others = [2, 3].map(|id| peer(id, |health| health.leader = None));
    let mut judge = Judge::default();
    for _ in 0..2 {
        assert!((0..ELECTION_ROUNDS).all(|_| judge.judge(HUNG, &others).abstains));
        assert!((0..STANDING_ROUNDS).all(|_| !judge.judge(HUNG, &others).abstains));
    }
}

#[test]
fn the_end_of_a_long_stall_of_all_disks_stops_no_node() {
    let mut judge = Judge::default();
    after_rounds(&mut judge, 100, HUNG, &[2, 3].map(slow));
    assert_eq!(judge.judge(HUNG, &[2, 3].map(healthy)).dispensable_rounds, 1);
    assert_eq!(judge.judge(WELL, &[2, 3].map(healthy)), Verdict::default());
}

#[test]
fn a_deposed_leader_does_not_claim_to_lead_when_its_successor_is_slow() {
    assert!(Judge::default().judge(Own { term: TERM - 1, ..HUNG }, &[slow(2), healthy(3)]).abstains);
}

#[test]
fn only_the_node_whose_links_all_lose_large_packets_is_blamed() {
    let blamed =
        |count, others: &[PeerAnswer]| after_rounds(&mut Judge::default(), count, WELL, others).loses_large_packets;
    let overloaded = |id| PeerAnswer { echo: Echo::Lost, ..peer(id, |health| health.is_overloaded = true) };
    assert!(blamed(LOSSY_ROUNDS_MIN, &[2, 3].map(lossy)));
    assert!(!blamed(LOSSY_ROUNDS_MIN - 1, &[2, 3].map(lossy)));
    assert!(!blamed(30, &[lossy(2), healthy(3)]));
    assert!(!blamed(30, &[DOWN, DOWN]), "small packets are lost too");
    assert!(!blamed(30, &[2, 3].map(overloaded)));
}

#[test]
fn large_packets_count_as_lost_until_one_returns() {
    let mut judge = Judge::default();
    after_rounds(&mut judge, LOSSY_ROUNDS_MIN, WELL, &[2, 3].map(lossy));
    assert!(judge.judge(WELL, &[2, 3].map(lossy)).abstains);
    assert!(judge.judge(WELL, &[DOWN, lossy(2)]).loses_large_packets);
    assert!(!judge.judge(WELL, &[DOWN, healthy(2)]).loses_large_packets);
}

#[test]
fn a_disk_that_blocks_the_threads_is_named_as_the_cause() {
    let blocked = Findings { blocked_for: BLOCKED_MAX, ..Findings::default() };
    let reading = |age| Findings { oldest_disk_op: Some(Oldest { direction: Direction::Read, age }), ..blocked };
    assert_eq!(reading(DISK_WAIT_MAX).sickness(None), Some(Sickness::DiskReadsHang));
    assert_eq!(reading(DISK_WAIT_MAX / 2).sickness(None), Some(Sickness::ThreadsBlocked));
    assert_eq!(blocked.sickness(HUNG.sickness), HUNG.sickness);
    assert_eq!(Findings::default().sickness(HUNG.sickness), None);
}

#[test]
fn a_slow_disk_hangs_only_when_a_sync_takes_much_longer_than_the_last_ones() {
    let is_hung = |(usual_s, age_s): (u32, u32)| {
        let oldest_disk_op = Some(Oldest { direction: Direction::Write, age: age_s * SECOND });
        Findings { oldest_disk_op, usual_sync: usual_s * SECOND, ..Findings::default() }.sickness(None).is_some()
    };
    assert_eq!([(0, 2), (4, 11), (600, 29)].map(is_hung), [false; 3]);
    assert_eq!([(0, 3), (4, 12), (600, 30)].map(is_hung), [true; 3]);
}
