//! Hand over: a leader that is unfit (fitness) gives leadership to the fit voter with the longest log.

use crate::fitness::{Concern, Fitness};
use crate::raft::node::RaftNode;
use crate::raft::node::members::MemberView;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often an unfit node looks whether it leads.
const INTERVAL: Duration = Duration::from_millis(500);
const DEADLINE: Duration = Duration::from_secs(1);
/// Pause after a failed transfer. Once a transfer has begun, the leader must ask a quorum before each read, so failed
/// ones should be rare.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Leadership that must be handed over again within this time has gone round in a circle.
const CIRCLE: Duration = Duration::from_secs(10);
const CIRCLES_MAX: u32 = 2;

/// Counts how often in a row leadership came back to a node that the others cannot connect to. Only a leader is checked
/// for that, so each successor looks fit. If all fail the check, the check or the whole network is at fault.
#[derive(Default)]
struct Circles {
    handed_over: Option<Instant>,
    count: u32,
    /// This node has stopped handing over because of that check, until the check passes again.
    has_stopped: bool,
}

impl Circles {
    /// Whether this node should try to hand over now. Circles cancel only the concern that causes them.
    fn should_hand_over(&mut self, fitness: &Fitness, now: Instant) -> bool {
        if !fitness.unfit_for(Concern::Reach) {
            self.has_stopped = false;
        } else if !self.has_stopped && self.are_endless(now) {
            tracing::error!(
                "leadership keeps coming back to this node, although most voters cannot connect to it; \
                 it stops handing over for that reason: check the firewalls of all nodes"
            );
            self.has_stopped = true;
        }
        fitness.unfit_apart_from(Concern::Reach) || (fitness.unfit_for(Concern::Reach) && !self.has_stopped)
    }

    fn note_hand_over(&mut self, now: Instant) {
        self.count = if self.is_recent(now) { self.count + 1 } else { 1 };
        self.handed_over = Some(now);
    }

    fn are_endless(&self, now: Instant) -> bool {
        self.count >= CIRCLES_MAX && self.is_recent(now)
    }

    fn is_recent(&self, now: Instant) -> bool {
        self.handed_over.is_some_and(|at| now.saturating_duration_since(at) < CIRCLE)
    }
}

/// Runs until the process ends.
pub async fn run(node: Arc<RaftNode>, fitness: Arc<Fitness>) {
    let mut circles = Circles::default();
    loop {
        let should_hand_over = circles.should_hand_over(&fitness, Instant::now());
        let Some(reason) = fitness.unfit() else {
            fitness.became_unfit().await;
            continue;
        };
        if !should_hand_over {
            tokio::time::sleep(INTERVAL).await;
            continue;
        }
        let is_unreached = fitness.unfit_for(Concern::Reach);
        let successor = node.member_view().and_then(|view| successor(&view, node.id, &fitness.fit_peers()));
        let pause = match successor {
            Some(to) => match node.transfer_leader(Some(to), DEADLINE).await {
                Ok(leader) => {
                    tracing::warn!(leader, reason, "this node has handed over leadership");
                    if is_unreached {
                        circles.note_hand_over(Instant::now());
                    }
                    INTERVAL
                }
                Err(error) => {
                    tracing::warn!(to, reason, %error, "this node should not lead, but could not hand over");
                    RETRY_PAUSE
                }
            },
            None => INTERVAL,
        };
        tokio::time::sleep(pause).await;
    }
}

/// The fit voter with the longest log. None: there is none that answers.
fn successor(view: &MemberView, own_id: u64, fit: &BTreeSet<u64>) -> Option<u64> {
    let can_lead = |id: &&u64| **id != own_id && fit.contains(id) && view.answering.contains(id);
    view.voters.iter().filter(can_lead).max_by_key(|id| view.matched.get(id)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hand_overs_stop_only_if_leadership_comes_back_quickly_again_and_again() {
        let start = Instant::now();
        let mut circles = Circles::default();
        circles.note_hand_over(start);
        circles.note_hand_over(start + CIRCLE);
        assert!(!circles.are_endless(start + CIRCLE));
        circles.note_hand_over(start + CIRCLE + INTERVAL);
        assert!(circles.are_endless(start + CIRCLE + 2 * INTERVAL));
        assert!(!circles.are_endless(start + 3 * CIRCLE));
    }

    #[test]
    fn a_leader_that_has_stopped_circling_still_hands_over_for_another_reason() {
        let start = Instant::now();
        let later = start + 3 * CIRCLE;
        let fitness = Fitness::default();
        let mut circles = Circles::default();
        (0..CIRCLES_MAX).for_each(|_| circles.note_hand_over(start));
        fitness.report(Concern::Reach, Some("unreachable".to_owned()));
        assert!(!circles.should_hand_over(&fitness, start));
        assert!(!circles.should_hand_over(&fitness, later));

        fitness.report(Concern::Room, Some("its disk is full".to_owned()));
        assert!(circles.should_hand_over(&fitness, later));

        fitness.report(Concern::Room, None);
        fitness.report(Concern::Reach, None);
        assert!(!circles.should_hand_over(&fitness, later));
        fitness.report(Concern::Reach, Some("unreachable again".to_owned()));
        assert!(circles.should_hand_over(&fitness, later));
    }

    #[test]
    fn the_fit_voter_with_the_longest_log_takes_over() {
        let view = MemberView {
            voters: [1, 2, 3, 4, 5].into(),
            learners: [6].into(),
            answering: [1, 2, 3, 4, 6].into(),
            matched: [(2, 10), (3, 12), (4, 90), (5, 95), (6, 99)].into(),
            ..MemberView::default()
        };
        assert_eq!(successor(&view, 1, &[1, 2, 3, 5, 6].into()), Some(3));
        assert_eq!(successor(&view, 1, &[1, 5, 6].into()), None);
    }
}
