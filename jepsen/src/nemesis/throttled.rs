//! Disks that need seconds for each sync, as cloud volumes do without burst credits. Needs the shim.

use super::disk::term;
use super::{Bite, Nemesis};
use crate::run::world::World;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use serde_json::{Value, json};
use std::ops::Range;

const STALL_MS: Range<u64> = 2_500..4_000;

pub struct Throttled {
    nodes_max: usize,
    nodes: Vec<u64>,
    stalled_before: u64,
    term: u64,
}

impl Throttled {
    pub(crate) fn of(nodes_max: usize) -> Throttled {
        Throttled { nodes_max, nodes: Vec::new(), stalled_before: 0, term: 0 }
    }

    fn stalled_count(&self, world: &World) -> u64 {
        self.nodes.iter().map(|id| world.shim().stalled_count(*id)).sum()
    }
}

impl Nemesis for Throttled {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        self.nodes = world.members();
        self.nodes.shuffle(dice);
        self.nodes.truncate(self.nodes_max);
        self.stalled_before = self.stalled_count(world);
        self.term = term(world);
        self.nodes.iter().for_each(|id| world.shim().stall_syncs(*id, STALL_MS));
        Ok(json!({"nodes": self.nodes, "stall_ms": [STALL_MS.start, STALL_MS.end]}))
    }

    fn look(&mut self, world: &World) -> Bite {
        let stalled = self.stalled_count(world) - self.stalled_before;
        let mut evidence = json!({"stalled": stalled});
        // A slow leader may step down for a fast majority.
        if 2 * self.nodes.len() >= world.members().len() {
            evidence["elections"] = json!(term(world).saturating_sub(self.term));
        }
        Bite { bit: stalled > 0, evidence }
    }

    /// Longer than a call may take.
    fn seconds(&self) -> Range<f64> {
        55.0..60.0
    }

    fn end(&mut self, world: &World) {
        self.nodes.drain(..).for_each(|id| world.shim().stall_syncs(id, 0..0));
    }
}
