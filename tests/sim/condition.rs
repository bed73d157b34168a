//! A lasting condition: a latency for each disk and link, and a minority of nodes that are dead or hung. The others can
//! sync and reach each other.

use crate::disk::{self, Crash};
use crate::world::World;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use std::collections::BTreeMap;
use std::ops::Range;

const SYNC_MS_MAX: u64 = 10_000;
/// In one direction.
const LATENCY_MS_MAX: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    Down(Crash),
    HungDisk,
    /// As by SIGSTOP.
    HungProcess,
}

const FAILURES: [Failure; 4] =
    [Failure::Down(Crash::Kill), Failure::Down(Crash::PowerLoss), Failure::HungDisk, Failure::HungProcess];

#[derive(Debug)]
pub struct Condition {
    /// Of the nodes that work.
    pub sync_ms: BTreeMap<u64, Range<u64>>,
    pub failures: BTreeMap<u64, Failure>,
    latencies: BTreeMap<(u64, u64), u64>,
}

fn some_disk(rng: &mut StdRng) -> Range<u64> {
    let longest = match rng.random_range(0..4) {
        0 => return disk::FAST,
        1 => rng.random_range(50..1_000),
        2 => rng.random_range(1_000..4_000),
        _ => rng.random_range(4_000..=SYNC_MS_MAX),
    };
    rng.random_range(longest * 3 / 5..longest)..longest
}

impl Condition {
    pub fn draw(rng: &mut StdRng, mut nodes: Vec<u64>, leader: Option<u64>) -> Condition {
        let latency_max = if rng.random_ratio(1, 3) { LATENCY_MS_MAX } else { 0 };
        let links = nodes.iter().flat_map(|from| nodes.iter().map(move |to| (*from, *to)));
        let latencies = links.map(|link| (link, rng.random_range(0..=latency_max))).collect();

        nodes.shuffle(rng);
        if rng.random() {
            nodes.sort_by_key(|id| Some(*id) != leader);
        }
        let minority = nodes.len() / 2;
        let failed_count = if rng.random_ratio(1, 3) { minority } else { rng.random_range(0..=minority) };
        let (failed, working) = nodes.split_at(failed_count);
        let failures = failed.iter().map(|id| (*id, *FAILURES.choose(rng).expect("is not empty"))).collect();

        let shared = rng.random_ratio(1, 3).then(|| some_disk(rng));
        let sync_ms = working.iter().map(|id| (*id, shared.clone().unwrap_or_else(|| some_disk(rng)))).collect();
        Condition { sync_ms, failures, latencies }
    }

    pub fn impose(&self, world: &mut World) {
        world.note(|| format!("{self:?}"));
        world.net.set_latencies(self.latencies.clone());
        for id in world.members.clone() {
            let machine = world.machines.get_mut(&id).expect("a member has a machine");
            match self.failures.get(&id) {
                None => machine.sync_ms = self.sync_ms[&id].clone(),
                Some(Failure::HungDisk) => machine.sync_ms = disk::HUNG,
                Some(Failure::HungProcess) => machine.stopped_until = u64::MAX,
                Some(Failure::Down(crash)) => world.crash(id, *crash),
            }
        }
    }

    fn quorum(&self) -> usize {
        (self.sync_ms.len() + self.failures.len()) / 2 + 1
    }

    /// The longest sync of the fastest majority.
    pub fn quorum_sync_ms(&self) -> u64 {
        let mut longest: Vec<u64> = self.sync_ms.values().map(|range| range.end).collect();
        longest.sort_unstable();
        longest[self.quorum() - 1]
    }

    pub fn round_trip_ms(&self) -> u64 {
        2 * self.latencies.values().max().unwrap_or(&0)
    }

    /// Whether this leader has failed, or the others have a majority that can sync twice as fast.
    pub fn may_replace(&self, leader: u64) -> bool {
        let Some(own) = self.sync_ms.get(&leader) else { return true };
        let better = self.sync_ms.iter().filter(|(id, other)| **id != leader && other.start * 2 < own.end);
        *own != disk::FAST && better.count() >= self.quorum()
    }
}
