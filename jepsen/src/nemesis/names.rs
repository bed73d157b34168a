//! Faults of DNS, for all nodes and clients. Open connections need no names, so the leader is killed in the middle of
//! each fault. The others must elect a new one, and clients must find it, as fast as with a sound name server.

use super::process::leader;
use super::{Bite, Nemesis, SICK_SECONDS};
use crate::run::world::World;
use holdfast_tests::name_server::Fault;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use std::ops::Range;
use std::time::{Duration, Instant};

/// More than an election may take, and less than the resolver's timeout.
const DELAY_MS: Range<u64> = 300..4_000;
/// In this time, wrong answers can reach the caches of nodes and clients.
const KILL_AFTER: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum How {
    Slow,
    Dead,
    Wrong,
}

pub struct Spoil {
    how: How,
    began: Instant,
    killed: Option<u64>,
}

impl Spoil {
    pub(crate) fn of(how: How) -> Spoil {
        Spoil { how, began: Instant::now(), killed: None }
    }
}

impl Nemesis for Spoil {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        let fault = match self.how {
            How::Slow => Fault::Slow(Duration::from_millis(dice.random_range(DELAY_MS))),
            How::Dead if dice.random_ratio(2, 3) => Fault::Silent,
            How::Dead => Fault::Failing,
            How::Wrong if dice.random_ratio(2, 3) => Fault::StaleAddresses,
            How::Wrong => Fault::NoSuchName,
        };
        world.cluster.net().name_server().set_fault(Some(fault));
        self.began = Instant::now();
        Ok(json!({"answers": format!("{fault:?}")}))
    }

    fn again(&mut self, world: &World) {
        if self.killed.is_none() && self.began.elapsed() > KILL_AFTER {
            self.killed = leader(world).ok();
            self.killed.into_iter().for_each(|id| world.cluster.kill(id));
        }
    }

    fn look(&mut self, world: &World) -> Bite {
        let queries = world.cluster.net().name_server().spoilt_count();
        Bite { bit: queries > 0, evidence: json!({"queries": queries, "killed": self.killed}) }
    }

    fn seconds(&self) -> Range<f64> {
        SICK_SECONDS
    }

    fn end(&mut self, world: &World) {
        world.cluster.net().name_server().set_fault(None);
        if let Some(id) = self.killed.take() {
            world.cluster.start_node(id);
        }
    }
}
