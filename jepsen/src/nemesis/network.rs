//! Faults of the network: partitions, lost packets, reset connections.

use super::process::{any_node, leader, mostly_leader};
use super::{Bite, Nemesis, SICK_SECONDS};
use crate::run::world::World;
use holdfast_tests::net::{Net, Rule};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use std::ops::Range;

/// Of all packets, at every node, in both directions.
const LOST_PERCENT: u32 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Leader,
    Ring,
    OneWay,
    Client,
    ClientFromLeader,
    Followers,
    Port,
    Loss,
    Reset,
    LargePackets,
}

pub struct Cut {
    shape: Shape,
    members: Vec<u64>,
}

impl Cut {
    pub(crate) fn of(shape: Shape) -> Cut {
        Cut { shape, members: Vec::new() }
    }

    fn rules(&self, world: &World, dice: &mut StdRng) -> Result<Vec<(u64, Vec<Rule>)>, String> {
        let ids = world.members();
        let others = |id: u64| ids.iter().copied().filter(|other| *other != id).collect::<Vec<_>>();
        let apart = |id: u64, from: Vec<u64>| (id, Rule::apart_from(&from));
        Ok(match self.shape {
            Shape::Leader => {
                let id = leader(world)?;
                vec![apart(id, others(id))]
            }
            Shape::Ring => {
                // Each node reaches only its two neighbours in the ring.
                let count = ids.len();
                let neighbours = |at: usize| [ids[(at + 1) % count], ids[(at + count - 1) % count], ids[at]];
                let far = |at: usize| ids.iter().copied().filter(|id| !neighbours(at).contains(id)).collect::<Vec<_>>();
                match count {
                    // Of three nodes, the middle one reaches both others.
                    3 => vec![apart(ids[0], vec![ids[2]])],
                    _ => (0..count).map(|at| apart(ids[at], far(at))).collect(),
                }
            }
            Shape::OneWay => {
                let id = any_node(world, dice);
                vec![(id, vec![Rule::DropFrom(others(id))])]
            }
            // A client with a mount, since mounts always have traffic.
            Shape::Client => {
                let client = Net::client(dice.random_range(0..world.mounts.len().max(1) as u64));
                vec![apart(client, ids.clone())]
            }
            Shape::ClientFromLeader => {
                let client = Net::client(dice.random_range(0..world.mounts.len().max(1) as u64));
                vec![apart(client, vec![leader(world)?])]
            }
            Shape::Followers => {
                let id = leader(world)?;
                vec![(id, vec![Rule::DropCalls { port: world.cluster.node(id).port, from: others(id) }])]
            }
            Shape::Port => {
                let id = leader(world)?;
                vec![(id, vec![Rule::DropCalls { port: world.cluster.node(id).port, from: Vec::new() }])]
            }
            Shape::Loss => ids.iter().map(|&id| (id, vec![Rule::Lose(LOST_PERCENT)])).collect(),
            Shape::Reset => {
                let id = any_node(world, dice);
                vec![(id, vec![Rule::Reset(others(id))])]
            }
            // Receivers drop them. A filter at the sender would tell its TCP.
            Shape::LargePackets => {
                let id = mostly_leader(world, dice)?;
                let all: Vec<u64> = world.cluster.net().members().collect();
                let from = |member: u64| if member == id { all.clone() } else { vec![id] };
                all.iter().map(|&member| (member, vec![Rule::DropLargeFrom(from(member))])).collect()
            }
        })
    }
}

impl Nemesis for Cut {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        let rules = self.rules(world, dice)?;
        self.members = rules.iter().map(|(id, _)| *id).collect();
        rules.iter().for_each(|(id, rules)| world.cluster.net().apply(*id, rules));
        Ok(json!({"rules": rules.iter().map(|(id, rules)| format!("{id}: {rules:?}")).collect::<Vec<_>>()}))
    }

    /// If some paths stay open, the fault lasts longer than a call may take. So clients must find those paths.
    fn seconds(&self) -> Range<f64> {
        match self.shape {
            Shape::ClientFromLeader | Shape::Followers | Shape::Port => 8.0..11.0,
            Shape::LargePackets => SICK_SECONDS,
            _ => 2.0..4.0,
        }
    }

    fn look(&mut self, world: &World) -> Bite {
        let counts: Vec<_> = self.members.iter().map(|&id| world.cluster.net().met_count(id)).collect();
        Bite { bit: counts.iter().any(|count| *count > 0), evidence: json!({"packets": counts}) }
    }

    fn end(&mut self, world: &World) {
        self.members.drain(..).for_each(|id| world.cluster.net().heal(id));
    }
}
