//! Changes of membership: the spare node replaces another one while clients work. Later the other one returns with an
//! empty disk, and the spare one leaves.

use super::process::any_node;
use super::{Bite, Nemesis};
use crate::run::world::World;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use std::collections::VecDeque;

/// How long `holdfast cluster` waits. The cluster completes the change by itself.
const WITHIN_S: &str = "30";
const TRIES_MAX: usize = 5;

/// Made with the command that an operator would use.
#[derive(Clone, Copy, Debug)]
enum Change {
    Add(u64),
    Remove(u64),
}

#[derive(Default)]
pub struct Replace {
    gone: Option<u64>,
    /// The remaining changes until all nodes are back in their places.
    left: VecDeque<Change>,
}

impl Change {
    /// # Errors
    /// The output of the command. The change may happen nevertheless, and can be requested again.
    fn make(self, world: &World) -> Result<(), String> {
        let meta = world.meta_of_members();
        let ask = |args: [&str; 3]| {
            let ended = world.cluster.holdfast(&["cluster", args[0], &meta, args[1], "--timeout", WITHIN_S, args[2]]);
            if ended.code == Some(0) { Ok(()) } else { Err(ended.stderr) }
        };
        match self {
            Change::Add(id) => {
                if !world.cluster.is_running(id) {
                    world.cluster.start_node(id);
                }
                let node = world.cluster.node(id);
                ask(["add", &format!("{id}={}:{}", node.name, node.port), "--json"])
            }
            Change::Remove(id) => {
                let asked = ask(["remove", &id.to_string(), "--yes"]);
                // An earlier try may have succeeded.
                let is_gone = || world.cluster.members().is_some_and(|all| all.iter().all(|member| member.id != id));
                asked.or_else(|why| if is_gone() { Ok(()) } else { Err(why) })?;
                world.cluster.kill(id);
                world.cluster.node(id).disk().wipe();
                Ok(())
            }
        }
    }
}

fn voters(world: &World) -> Vec<u64> {
    let members = world.cluster.members().unwrap_or_default();
    members.iter().filter(|member| member.voter).map(|member| member.id).collect()
}

impl Replace {
    /// Makes all changes but the two that undo the replacement.
    fn replace(&mut self, world: &World) -> Result<(), String> {
        (2..self.left.len()).try_for_each(|_| self.step(world))
    }

    fn step(&mut self, world: &World) -> Result<(), String> {
        if let Some(change) = self.left.front() {
            change.make(world)?;
            self.left.pop_front();
        }
        Ok(())
    }
}

impl Nemesis for Replace {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        let (gone, came) = (any_node(world, dice), world.spare());
        self.gone = Some(gone);
        self.left = [Change::Add(came), Change::Remove(gone), Change::Add(gone), Change::Remove(came)].into();
        // Beside other faults, such as lost packets, this may take longer. Then `end` completes it after they are
        // healed.
        let done = self.replace(world);
        Ok(json!({"gone": gone, "came": came, "not done": done.err()}))
    }

    fn look(&mut self, world: &World) -> Bite {
        // The spare node may have caught up after the command had stopped waiting. `end` repeats what fails here.
        if voters(world).contains(&world.spare()) {
            let _ = self.replace(world);
        }
        let voters = voters(world);
        let changed = voters.contains(&world.spare()) && self.gone.is_some_and(|gone| !voters.contains(&gone));
        Bite { bit: changed, evidence: json!({"voters": voters}) }
    }

    fn end(&mut self, world: &World) {
        let mut failed = 0;
        while !self.left.is_empty() {
            if let Err(why) = self.step(world) {
                failed += 1;
                assert!(failed < TRIES_MAX, "the members could not be restored: {why}");
            }
        }
    }
}
