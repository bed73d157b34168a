//! Faults of a client: the process that serves a mount is killed, stopped or replaced.

use super::{Bite, Nemesis};
use crate::run::world::{self, World};
use holdfast_tests::process;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use std::ops::Range;
use std::time::{Duration, Instant};

/// The number of a mount, and its process.
#[derive(Clone, Copy, Debug)]
struct Victim {
    number: usize,
    pid: u32,
}

fn any(world: &World, dice: &mut StdRng) -> Result<Victim, String> {
    if world.mounts.is_empty() {
        return Err("there is no mount".to_owned());
    }
    victim(world, dice.random_range(0..world.mounts.len()))
}

fn victim(world: &World, number: usize) -> Result<Victim, String> {
    let pid = world.mounts[number].pid().ok_or("the mount has no process")?;
    Ok(Victim { number, pid })
}

/// A zombie counts as gone: one of its threads may wait in the kernel for the mount itself.
fn is_gone(pid: u32) -> bool {
    state(pid).is_none_or(|state| state == 'Z')
}

/// kill -9, and no process takes over. Afterwards the directory is mounted again.
#[derive(Default)]
pub struct Kill {
    victim: Option<Victim>,
}

impl Nemesis for Kill {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        let victim = any(world, dice)?;
        // The process that serves dies with its keeper.
        let pid = if world.takes_over { world.mounts[victim.number].keeper() } else { victim.pid };
        process::signal(pid, libc::SIGKILL);
        self.victim = Some(victim);
        Ok(json!({"mount": victim.number}))
    }

    fn look(&mut self, _world: &World) -> Bite {
        let gone = self.victim.is_some_and(|victim| is_gone(victim.pid));
        Bite { bit: gone, evidence: json!({"gone": self.victim.map(|victim| victim.pid)}) }
    }

    fn end(&mut self, world: &World) {
        if let Some(victim) = self.victim.take() {
            world.remount(victim.number);
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum How {
    Remount,
    /// kill -9 of the process that serves. Its keeper starts the next one.
    Kill,
}

/// Each process serves at least so long. A mount ends if many in a row die within a second.
const LIFE: Duration = Duration::from_millis(1_200);
/// A line in the log of a mount. A question to the mount itself would wait as long as no process serves.
const TAKEN_OVER: &str = "taken over";

fn servers_count(world: &World, number: usize) -> usize {
    world.mounts[number].log_text().matches(TAKEN_OVER).count()
}

/// The mounts get new processes in turn, as long as the fault lasts. One hand-over meets too few requests.
pub struct HandOver {
    how: How,
    /// The mount that was hit last, and how many processes had taken it over before.
    last: Option<(usize, usize)>,
    /// Since when its new process serves.
    served: Option<Instant>,
    /// The processes that were replaced.
    gone: Vec<u32>,
}

impl HandOver {
    pub(crate) fn by(how: How) -> HandOver {
        HandOver { how, last: None, served: None, gone: Vec::new() }
    }

    fn hit(&mut self, world: &World, Victim { number, pid }: Victim) -> Result<(), String> {
        let before = servers_count(world, number);
        match self.how {
            How::Remount => world.hand_over(number)?,
            How::Kill => drop(process::signal(pid, libc::SIGKILL)),
        }
        (self.last, self.served) = (Some((number, before)), None);
        self.gone.push(pid);
        Ok(())
    }

    fn is_served(&self, world: &World) -> bool {
        self.last.is_none_or(|(number, before)| servers_count(world, number) > before)
    }
}

impl Nemesis for HandOver {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        let victim = any(world, dice)?;
        self.hit(world, victim).map(|()| json!({"mount": victim.number}))
    }

    fn again(&mut self, world: &World) {
        let Some((last, _)) = self.last.filter(|_| self.is_served(world)) else { return };
        let count = world.mounts.len();
        if self.served.get_or_insert_with(Instant::now).elapsed() >= LIFE / count as u32 {
            // A remount fails while there is no leader, and the old process goes on.
            let _ = victim(world, (last + 1) % count).and_then(|victim| self.hit(world, victim));
        }
    }

    fn look(&mut self, _world: &World) -> Bite {
        Bite { bit: self.gone.iter().any(|pid| is_gone(*pid)), evidence: json!({"gone": self.gone}) }
    }

    fn end(&mut self, world: &World) {
        process::wait_for("a process to take the mount over", || self.is_served(world).then_some(()));
    }
}

/// SIGSTOP of the process. Calls on the mount wait.
#[derive(Default)]
pub struct Pause {
    victim: Option<Victim>,
}

/// The state of a process (proc(5)).
fn state(pid: u32) -> Option<char> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}

impl Nemesis for Pause {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        let victim = any(world, dice)?;
        process::signal(victim.pid, libc::SIGSTOP);
        self.victim = Some(victim);
        Ok(json!({"mount": victim.number}))
    }

    fn look(&mut self, _world: &World) -> Bite {
        let state = self.victim.and_then(|victim| state(victim.pid));
        Bite { bit: state == Some('T'), evidence: json!({"state": state.map(String::from)}) }
    }

    fn seconds(&self) -> Range<f64> {
        let lease = world::SESSION_LEASE_S as f64;
        lease - 1.0..2.0 * lease
    }

    fn end(&mut self, _world: &World) {
        if let Some(victim) = self.victim.take() {
            process::signal(victim.pid, libc::SIGCONT);
        }
    }
}
