//! Faults of the members of a cache group, through which all mounts read.

use super::{Bite, Nemesis};
use crate::run::world::World;
use nix::libc;
use rand::rngs::StdRng;
use serde_json::{Value, json};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum How {
    Kill,
    Pause,
    Damage,
}

pub struct Spoil {
    how: How,
    met_before: usize,
    damaged: usize,
}

impl Spoil {
    pub(crate) fn of(how: How) -> Spoil {
        Spoil { how, met_before: 0, damaged: 0 }
    }
}

/// How often mounts have passed over a member.
fn met_count(world: &World) -> usize {
    world.mounts.iter().map(|mount| mount.log_text().matches("passing over a member").count()).sum()
}

impl Nemesis for Spoil {
    fn begin(&mut self, world: &World, _: &mut StdRng) -> Result<Value, String> {
        let mut members = world.group.lock();
        // In turn, because mounts still pass over the last one.
        members.rotate_left(1);
        self.met_before = met_count(world);
        match self.how {
            How::Kill => drop(members[0].end(libc::SIGKILL)),
            How::Pause => members[0].signal(libc::SIGSTOP),
            How::Damage => {
                self.damaged = members[0].damage();
                // Or it would serve them from its memory.
                members[0].end(libc::SIGKILL);
            }
        }
        Ok(json!({"member": members[0].dir}))
    }

    fn look(&mut self, world: &World) -> Bite {
        let met = met_count(world).saturating_sub(self.met_before);
        Bite { bit: met + self.damaged > 0, evidence: json!({"passed over": met, "damaged blocks": self.damaged}) }
    }

    fn end(&mut self, world: &World) {
        let member = &mut world.group.lock()[0];
        if self.how == How::Pause { member.signal(libc::SIGCONT) } else { member.restart() }
    }
}
