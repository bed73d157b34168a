//! A fault of the network: the link of a machine with a mount is so slow that its requests wait in a queue.

use super::{Bite, Nemesis};
use crate::run::world::World;
use holdfast_tests::net::Net;
use holdfast_tests::slow_link::SlowLink;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};

#[derive(Default)]
pub struct Slow {
    link: Option<SlowLink>,
}

impl Nemesis for Slow {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        let number = dice.random_range(0..world.mounts.len().max(1) as u64);
        self.link = Some(SlowLink::start(world.cluster.net(), Net::client(number)));
        Ok(json!({"mount": number}))
    }

    fn look(&mut self, _world: &World) -> Bite {
        let delayed = self.link.as_ref().map_or(0, SlowLink::delayed_count);
        Bite { bit: delayed > 0, evidence: json!({"packets": delayed}) }
    }

    fn end(&mut self, _world: &World) {
        self.link = None;
    }
}
