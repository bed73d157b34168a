//! Faults of logs: nobody reads the log of a node, or those of all mounts.

use super::process::{leader, mostly_leader};
use super::{Bite, Nemesis, SICK_SECONDS};
use crate::run::world::World;
use holdfast_tests::log_pipe::{LogPipe, blocked_threads};
use holdfast_tests::{admin, process};
use rand::rngs::StdRng;
use serde_json::{Value, json};
use std::ops::Range;

/// The evidence: threads that wait for the log. These processes first get a SIGHUP, which they log.
fn bite(pids: &[u32]) -> Bite {
    let waiting: Vec<String> = pids.iter().flat_map(|&pid| blocked_threads(pid)).collect();
    Bite { bit: !waiting.is_empty(), evidence: json!({"waiting_threads": waiting}) }
}

/// In these runs, the leader logs each change of a file.
#[derive(Default)]
pub struct OfNode {
    node: Option<u64>,
}

impl Nemesis for OfNode {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        let id = mostly_leader(world, dice)?;
        let pid = world.cluster.pid(id).ok_or_else(|| format!("node {id} does not run"))?;
        world.logs.nodes[&id].block();
        process::signal(pid, libc::SIGHUP);
        self.node = Some(id);
        Ok(json!({"node": id}))
    }

    fn look(&mut self, world: &World) -> Bite {
        bite(self.node.and_then(|id| world.cluster.pid(id)).as_slice())
    }

    fn seconds(&self) -> Range<f64> {
        SICK_SECONDS
    }

    fn end(&mut self, world: &World) {
        if let Some(id) = self.node.take() {
            world.logs.nodes[&id].unblock();
        }
    }
}

/// The leader changes meanwhile, which mounts log on the thread of their connection.
pub struct OfMounts;

fn servers(world: &World) -> Vec<u32> {
    world.mounts.iter().filter_map(|mount| mount.pid()).collect()
}

impl Nemesis for OfMounts {
    fn begin(&mut self, world: &World, _dice: &mut StdRng) -> Result<Value, String> {
        let from = leader(world)?;
        world.logs.mounts.iter().for_each(LogPipe::block);
        for pid in servers(world) {
            process::signal(pid, libc::SIGHUP);
        }
        let to = admin::transfer_leader(&world.cluster.node(from).addr(), 0);
        Ok(json!({"leader": from, "next": to.ok()}))
    }

    fn look(&mut self, world: &World) -> Bite {
        bite(&servers(world))
    }

    fn seconds(&self) -> Range<f64> {
        SICK_SECONDS
    }

    fn end(&mut self, world: &World) {
        world.logs.mounts.iter().for_each(LogPipe::unblock);
    }
}
