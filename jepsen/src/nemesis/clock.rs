//! Wrong clocks, of nodes and of machines with a mount. Needs the shim.

use super::process::{any_node, leader};
use super::{Bite, Nemesis};
use crate::checker::calls::SIGNS;
use crate::run::world::World;
use holdfast_tests::net::Net;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use std::ops::Range;

/// How far a wall clock jumps, seconds, forwards or backwards.
const JUMP_S: Range<i64> = 60..3600;
/// The same for clocks that were never set, or use a wrong time zone.
const HOURS_OFF_S: Range<i64> = 3600..12 * 3600;
/// The leases of leaders are safe while clock rates differ by less than a fifth. Real clocks differ by a
/// ten-thousandth.
const RATES: [f64; 2] = [0.9, 1.1];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum How {
    Jump,
    Rate,
    /// The leader's clock, from which all file times come.
    LeaderHoursOff,
    ClientHoursOff,
}

/// A wrong clock.
pub struct Wrong {
    how: How,
    /// A node or a client.
    member: Option<u64>,
    asked: u64,
}

impl Wrong {
    pub(crate) fn of(how: How) -> Wrong {
        Wrong { how, member: None, asked: 0 }
    }
}

fn either_way(range: Range<i64>, dice: &mut StdRng) -> i64 {
    dice.random_range(range) * if dice.random() { 1 } else { -1 }
}

impl Nemesis for Wrong {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        let (member, seconds, rate) = match self.how {
            How::Jump => (any_node(world, dice), either_way(JUMP_S, dice), 1.0),
            How::Rate => (any_node(world, dice), 0, RATES[dice.random_range(0..RATES.len())]),
            How::LeaderHoursOff => (leader(world)?, either_way(HOURS_OFF_S, dice), 1.0),
            How::ClientHoursOff => {
                let mount = dice.random_range(0..world.mounts.len().max(1) as u64);
                (Net::client(mount), either_way(HOURS_OFF_S, dice), 1.0)
            }
        };
        world.shim().set_clocks(member, seconds * 1_000_000_000, rate);
        self.asked = world.shim().asked_count(member);
        self.member = Some(member);
        Ok(json!({"member": member, "jump_s": seconds, "rate": rate}))
    }

    /// It took effect if the process has read the clock since.
    fn look(&mut self, world: &World) -> Bite {
        let asked = self.member.map_or(0, |id| world.shim().asked_count(id) - self.asked);
        let mut evidence = json!({"asked": asked});
        if self.how == How::ClientHoursOff && world.has_s3() {
            evidence[SIGNS] = true.into();
        }
        Bite { bit: asked > 0, evidence }
    }

    fn end(&mut self, world: &World) {
        if let Some(id) = self.member.take() {
            world.shim().set_clocks(id, 0, 1.0);
        }
    }
}
