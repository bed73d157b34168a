//! The judge of progress. Under a lasting condition, each call ends within ten seconds plus a few syncs and round trips
//! of the fastest majority. Reads under a stable leader wait for no sync, and that leader stays unless others are
//! clearly better. All times are simulated milliseconds.

use crate::condition::{Condition, Failure};
use crate::disk::Crash;
use crate::tally;
use crate::world::World;
use holdfast_proto::pb::request;
use rand::RngExt;
use std::collections::BTreeMap;

const CALL_MS: u64 = 10_000;
const READ_MS: u64 = 1_000;
/// Syncs and round trips that a call may take with an election, and under a stable leader.
const STEPS_MAX: u64 = 10;
const STABLE_STEPS_MAX: u64 = 3;
const FAILOVER_MS: u64 = 1_000;
/// Long enough for the health checks to act.
const LASTS_MIN: u64 = 7_000;
/// After this time, no message of the earlier faults is under way.
const SETTLED_AFTER: u64 = 2_000;
const SLOW_SYNC_MS: u64 = 1_000;
/// Little happens while disks sync, so the clock makes larger steps.
const TICK: u64 = 10;

#[derive(Clone, Copy, Debug)]
struct Call {
    began: u64,
    is_read: bool,
}

/// The calls of all clients, each with its retries.
#[derive(Default)]
pub struct Calls {
    pub are_timed: bool,
    /// What a client's search would find.
    pub leader: Option<u64>,
    open: BTreeMap<u64, Call>,
    /// When the newest mutation began that has an answer.
    newest_answered: u64,
}

impl Calls {
    pub fn begin(&mut self, client: u64, now: u64, body: &request::Body) {
        self.open.entry(client).or_insert(Call { began: now, is_read: matches!(body, request::Body::Query(_)) });
    }

    pub fn end(&mut self, client: u64) {
        if let Some(call) = self.open.remove(&client).filter(|call| !call.is_read) {
            self.newest_answered = self.newest_answered.max(call.began);
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Leader {
    term: u64,
    id: u64,
    has_committed: bool,
}

fn leader(world: &World) -> Option<Leader> {
    let running = world.nodes().into_iter().filter(|node| world.machines[&node.id].stopped_until <= world.now);
    let leading = running.filter(|node| node.leadership().is_self);
    leading
        .map(|node| Leader { term: node.leadership().term, id: node.id, has_committed: node.has_applied_own_term() })
        .max()
}

fn step(world: &mut World) -> Option<Leader> {
    world.step_by(TICK);
    let found = leader(world);
    world.crowd.calls.lock().leader = found.map(|leader| leader.id);
    found
}

/// Waits until one leader has served all nodes for `calm_ms`.
fn settle(world: &mut World, calm_ms: u64) -> Option<Leader> {
    let deadline = world.now + CALL_MS + calm_ms;
    let mut since = world.now;
    let mut known = None;
    while world.wrong.is_empty() {
        let found = step(world);
        if found != known || !world.members.iter().all(|id| world.node(*id).is_some_and(|node| node.is_ready())) {
            known = found;
            since = world.now;
        } else if world.now >= since + calm_ms {
            return known;
        }
        if world.now > deadline {
            world.wrong.push("progress: a healthy cluster does not settle".to_owned());
        }
    }
    None
}

pub fn do_all_vote(world: &World) -> bool {
    let mut views = world.nodes().into_iter().filter_map(|node| node.member_view());
    views.any(|view| view.is_committed && !view.joint && view.voters.len() == world.members.len())
}

/// Begins and ends with healthy machines. `has_formed`: all members have become voters. Before that, a majority of the
/// machines need not be a quorum.
pub fn check(world: &mut World, has_formed: bool) {
    if !has_formed && !world.until(CALL_MS, do_all_vote) {
        return world.wrong.push("progress: a healthy cluster does not form".to_owned());
    }
    world.crowd.calls.lock().are_timed = true;
    // Otherwise the condition meets whatever the faults have left: elections, and logs that differ.
    let settled = if world.rng.random() { settle(world, SETTLED_AFTER) } else { None };
    let before = leader(world).map(|leader| leader.id);
    let condition = Condition::draw(&mut world.rng, world.members.iter().copied().collect(), before);
    condition.impose(world);
    endure(world, &condition, settled.filter(|leader| !condition.may_replace(leader.id)));

    let is_slow = condition.quorum_sync_ms() >= SLOW_SYNC_MS;
    let is_replaced = leader(world).map(|leader| leader.id) != before;
    if is_slow {
        world.tally.count(if is_replaced { tally::SLOW_ELECTION } else { tally::SLOW_LEADER_STAYED });
    }
    if is_replaced && before.is_some_and(|id| condition.failures.get(&id) == Some(&Failure::HungDisk)) {
        world.tally.count(tally::HUNG_LEADER_REPLACED);
    }
    world.heal();
    if is_slow && world.members.len() > 1 && condition.failures.is_empty() {
        fail_over(world);
    }
    world.crowd.calls.lock().are_timed = false;
}

/// Runs until a mutation from late in the condition, and all calls before it, have ended. `stable`: the leader that
/// must stay.
fn endure(world: &mut World, condition: &Condition, stable: Option<Leader>) {
    let imposed = world.now;
    let round_trip_ms = condition.round_trip_ms() + 2 * TICK;
    let step_ms = condition.quorum_sync_ms() + round_trip_ms;
    let limit = |call: &Call| match stable {
        Some(_) if call.is_read => READ_MS + STABLE_STEPS_MAX * round_trip_ms,
        Some(_) => CALL_MS + STABLE_STEPS_MAX * step_ms,
        None => CALL_MS + STEPS_MAX * step_ms,
    };
    while world.wrong.is_empty() {
        let found = step(world);
        let calls = world.crowd.calls.lock();
        let late = calls.open.values().find(|call| world.now > call.began.max(imposed) + limit(call));
        let complaint = match late {
            _ if stable.is_some() && found != stable => Some(format!("{stable:?} was deposed without a reason")),
            Some(call) => Some(format!("{call:?} has no answer after {} ms, and {found:?} leads", limit(call))),
            None => None,
        };
        let Condition { sync_ms, failures, .. } = condition;
        let explain = |what| format!("progress: {what}; syncs {sync_ms:?}, {failures:?}, round trips {round_trip_ms}");
        world.wrong.extend(complaint.map(explain));
        if calls.open.values().map(|call| call.began).fold(calls.newest_answered, u64::min) > imposed + LASTS_MIN {
            return;
        }
    }
}

/// Timeouts that have grown must not delay the next election.
fn fail_over(world: &mut World) {
    let Some(killed) = settle(world, 300) else { return };
    world.crash(killed.id, Crash::Kill);
    if world.until(FAILOVER_MS, |world| leader(world).is_some_and(|leader| leader.has_committed)) {
        world.tally.count(tally::QUICK_FAILOVER);
    } else {
        world.wrong.push(format!("progress: after a slow period, a failover takes more than {FAILOVER_MS} ms"));
    }
    world.heal();
}
