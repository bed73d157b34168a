//! ClusterClock: the time that a leader stamps log entries with. It runs by the monotonic clock of this machine and
//! follows the wall clocks of most voters, so one wrong wall clock never changes the time of a file.
//!
//! It follows the median of the voters' clocks, which the nodes compare every two seconds (`Probe`; half the round trip
//! is subtracted). Each frame tells clients the time. A mount takes the earliest time that is possible, so it is behind
//! by at most a round trip. Only signatures for the object store carry the time of its machine.
//!
//! File times must reflect the order of changes. After a change of leader, the clock in the state may be up to a second
//! ahead of the new leader. Then each entry advances it by a microsecond until real time has caught up. A larger
//! difference means that a wrong clock had set it. Then the leader sets it back (`LogEntry.sets_clock`), as a local
//! filesystem follows its machine. The rest of the system tolerates the step:
//! - The trash keeps files that were removed under a future hour for that much longer.
//! - A read updates the access time even if the last change lies in the future.
//! - Leases and sessions use monotonic clocks.
//!
//! Old nodes ignore `sets_clock`, and their state would differ. So the leader uses it only after every member has
//! answered a `Probe`. Until then, file times stay ahead, in the right order.

use crate::clock::Clock;
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::pb::{NodeProcess, TimeSpec};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Instant;

const SECOND_NS: i64 = 1_000_000_000;
/// If the state's clock is ahead by less than this, new entries get times just after it until true time has caught up.
/// So changes keep their order when the leader changes. If it is ahead by more, some clock was wrong, and the state's
/// clock is set back.
const AHEAD_MAX_NS: i64 = SECOND_NS;
/// Two changes in a row differ by this much while the state's clock is ahead.
const TICK_NS: i64 = 1_000;

/// Nanoseconds since 1970. Times after 2262 count as 2262.
pub fn to_ns(time: TimeSpec) -> i64 {
    time.sec.saturating_mul(SECOND_NS).saturating_add(i64::from(time.nsec))
}

fn from_ns(ns: i64) -> TimeSpec {
    TimeSpec { sec: ns.div_euclid(SECOND_NS), nsec: ns.rem_euclid(SECOND_NS) as u32 }
}

/// The time of one log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryTime {
    pub time: TimeSpec,
    /// `LogEntry.sets_clock`
    pub sets_clock: bool,
}

pub struct ClusterClock {
    wall: Arc<dyn Clock>,
    started: Instant,
    /// Random. It tells this run of the node from all others.
    process_id: u64,
    /// What this clock showed at `started`, ns since 1970.
    origin_ns: AtomicI64,
    /// Every member understands `LogEntry.sets_clock`.
    may_set_state: AtomicBool,
}

impl ClusterClock {
    /// Starts with the time of `wall`, until most voters show another time.
    pub fn new(wall: Arc<dyn Clock>) -> ClusterClock {
        let origin_ns = AtomicI64::new(to_ns(wall.now()));
        let process_id = holdfast_daemon::process::random::number();
        ClusterClock { wall, started: Instant::now(), process_id, origin_ns, may_set_state: AtomicBool::new(false) }
    }

    pub(crate) fn process(&self) -> NodeProcess {
        NodeProcess { id: self.process_id, uptime_ms: self.started.elapsed().as_millis() as u64 }
    }

    pub(crate) fn now_ns(&self) -> i64 {
        let elapsed_ns = i64::try_from(self.started.elapsed().as_nanos()).unwrap_or(i64::MAX);
        self.origin_ns.load(Ordering::Relaxed).saturating_add(elapsed_ns)
    }

    pub fn now(&self) -> TimeSpec {
        from_ns(self.now_ns())
    }

    /// The wall clock of this machine, which peers compare with theirs.
    pub(crate) fn wall(&self) -> TimeSpec {
        self.wall.now()
    }

    /// How far the wall clock of this machine is ahead of the cluster's clock.
    pub(crate) fn wall_ahead_ns(&self) -> i64 {
        to_ns(self.wall()).saturating_sub(self.now_ns())
    }

    /// Moves to the time of most voters. `ahead_ns`: for each voter that answered, how far its wall clock is ahead of
    /// this clock.
    pub fn follow(&self, ahead_ns: &[i64], voter_count: usize) {
        self.origin_ns.fetch_add(majority_ahead_ns(ahead_ns, voter_count), Ordering::Relaxed);
    }

    pub(crate) fn set_may_set_state(&self, may: bool) {
        self.may_set_state.store(may, Ordering::Relaxed);
    }

    /// The time of the next log entry. `state`: the time that the state's clock shows.
    pub(crate) fn entry_time(&self, state: TimeSpec) -> EntryTime {
        if bugs::planted(Bug::OwnClock) {
            return entry_time(to_ns(self.wall()), to_ns(state), false);
        }
        entry_time(self.now_ns(), to_ns(state), self.may_set_state.load(Ordering::Relaxed))
    }
}

fn entry_time(now_ns: i64, state_ns: i64, may_set_state: bool) -> EntryTime {
    let ahead_ns = state_ns.saturating_sub(now_ns);
    let sets_clock = may_set_state && ahead_ns > AHEAD_MAX_NS;
    let ns = if sets_clock || ahead_ns < 0 { now_ns } else { state_ns.saturating_add(TICK_NS) };
    EntryTime { time: from_ns(ns), sets_clock }
}

/// The median of all voters' clocks. A voter that did not answer counts as equal to this clock, so only a majority
/// moves it.
fn majority_ahead_ns(heard: &[i64], voter_count: usize) -> i64 {
    let mut all = heard.to_vec();
    all.resize(voter_count.max(heard.len()).max(1), 0);
    all.sort_unstable();
    let (low, high) = (all[(all.len() - 1) / 2], all[all.len() / 2]);
    // With an even number of clocks, the two in the middle may disagree. Then there is no majority for a change.
    if low > 0 { low } else { high.min(0) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::ManualClock;

    const HOUR_NS: i64 = 3600 * SECOND_NS;

    #[test]
    fn only_a_majority_moves_the_clock() {
        let two = 2 * HOUR_NS;
        for (heard, voter_count, expected) in [
            (&[two, 0, 5][..], 3, 5),
            (&[-two, 0, 5], 3, 0),
            (&[two, 0], 3, 0),
            (&[two, two], 3, two),
            (&[-two, -two - 5], 3, -two),
            (&[two], 1, two),
            (&[two, 0], 2, 0),
            (&[two, two + 5], 2, two),
            (&[-two, two], 2, 0),
            (&[two, two, 0, 0], 4, 0),
            (&[two, two, two], 5, two),
            (&[], 0, 0),
        ] {
            assert_eq!(majority_ahead_ns(heard, voter_count), expected, "{heard:?} of {voter_count}");
        }
    }

    #[test]
    fn a_jump_of_this_machines_clock_changes_nothing_until_most_voters_follow() {
        let wall = Arc::new(ManualClock::default());
        let clock = ClusterClock::new(wall.clone());
        wall.advance_ms(7_200_000);
        clock.follow(&[clock.wall_ahead_ns(), 0, 0], 3);
        assert!(clock.now().sec < 3600 && clock.wall_ahead_ns() > HOUR_NS);
        clock.follow(&[clock.wall_ahead_ns(), 2 * HOUR_NS], 3);
        assert!(clock.now().sec >= 7190 && clock.wall_ahead_ns() < SECOND_NS);
    }

    #[test]
    fn a_state_a_little_ahead_is_waited_for_in_small_steps_and_one_far_ahead_is_set_back() {
        let now = 10 * HOUR_NS;
        let at = |ns, sets_clock| EntryTime { time: from_ns(ns), sets_clock };
        assert_eq!(entry_time(now, now - 1, true), at(now, false));
        assert_eq!(entry_time(now, now + SECOND_NS, true), at(now + SECOND_NS + TICK_NS, false));
        assert_eq!(entry_time(now, now + 2 * HOUR_NS, true), at(now, true));
        // A member of an earlier version would not follow.
        assert_eq!(entry_time(now, now + 2 * HOUR_NS, false), at(now + 2 * HOUR_NS + TICK_NS, false));
    }

    #[test]
    fn times_before_1970_and_beyond_all_bounds_are_times() {
        assert_eq!(from_ns(-1), TimeSpec { sec: -1, nsec: 999_999_999 });
        assert_eq!(to_ns(from_ns(-1)), -1);
        assert_eq!(to_ns(TimeSpec { sec: i64::MAX, nsec: 5 }), i64::MAX);
    }
}
