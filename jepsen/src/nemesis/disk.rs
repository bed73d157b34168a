//! Faults of disks: power loss, no space, damaged files, failing and slow syncs.

use super::process::{any_node, leader};
use super::{Bite, Nemesis};
use crate::run::world::World;
use holdfast_tests::files::files_below;
use holdfast_tests::tracer::Tracer;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

/// Nodes lose power: their disks stop at once and lose everything that was not synced.
#[derive(Default)]
pub struct Power {
    pub all: bool,
    pub down: Vec<u64>,
    pub refused: usize,
    /// Decides which sectors a tearing disk loses.
    pub seed: u64,
}

/// All nodes lose power, and their disks lose random sectors of the data that was not flushed.
#[derive(Default)]
pub struct Torn(Power);

impl Nemesis for Torn {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        self.0.all = true;
        let chosen = self.0.begin(world, dice)?;
        self.0.power_on(world);
        Ok(chosen)
    }

    /// It took effect only if some data was not flushed yet.
    fn look(&mut self, world: &World) -> Bite {
        let torn: Vec<_> = self.0.down.iter().map(|&id| world.cluster.node(id).disk().torn_count()).collect();
        let refused = self.0.look(world);
        Bite { bit: refused.bit && torn.iter().any(|count| *count > 0), evidence: json!({"sectors_lost_so_far": torn}) }
    }

    fn end(&mut self, world: &World) {
        self.0.down.drain(..).for_each(|id| world.cluster.start_node(id));
    }
}

impl Power {
    fn power_on(&self, world: &World) {
        for &id in &self.down {
            world.cluster.reap(id);
            world.cluster.node(id).disk().power_on(self.seed.wrapping_add(id));
        }
    }
}

impl Nemesis for Power {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        self.seed = dice.random();
        self.down = if self.all { world.members() } else { vec![any_node(world, dice)] };
        world.cluster.cut_power(&self.down);
        // Evidence that the power is off: nobody can write to the disk. This must be checked before the power is back.
        let cannot = |id: &&u64| std::fs::write(world.cluster.node(**id).data_dir().join("probe"), b"x").is_err();
        self.refused = self.down.iter().filter(cannot).count();
        Ok(json!({"nodes": self.down}))
    }

    fn look(&mut self, _world: &World) -> Bite {
        Bite { bit: self.refused == self.down.len(), evidence: json!({"disks_that_refuse": self.refused}) }
    }

    fn end(&mut self, world: &World) {
        self.power_on(world);
        self.down.drain(..).for_each(|id| world.cluster.start_node(id));
    }
}

/// A node that just found its disk full may take so long to stop. It gives itself 5 s, and the machine may be busy.
const STOPPING_FOR: Duration = Duration::from_secs(8);

/// The leader's disk is full.
#[derive(Default)]
pub struct Full {
    node: Option<u64>,
}

impl Nemesis for Full {
    fn begin(&mut self, world: &World, _dice: &mut StdRng) -> Result<Value, String> {
        let id = leader(world)?;
        world.cluster.node(id).disk().fill(0);
        self.node = Some(id);
        Ok(json!({"node": id}))
    }

    fn look(&mut self, world: &World) -> Bite {
        let Some(id) = self.node else { return Bite { bit: false, evidence: Value::Null } };
        let free = world.cluster.node(id).disk().free_bytes();
        let stopped = !world.cluster.is_running(id);
        Bite { bit: free < 1 << 20, evidence: json!({"free_bytes": free, "stopped": stopped}) }
    }

    /// A node whose disk was full has stopped. Like its systemd unit, this starts it once there is space.
    fn end(&mut self, world: &World) {
        let Some(id) = self.node.take() else { return };
        world.cluster.node(id).disk().empty();
        if world.cluster.stops_within(id, STOPPING_FOR) {
            world.cluster.reap(id);
            world.cluster.start_node(id);
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum How {
    Flip,
    Truncate,
}

/// A node is down while one of its files is damaged.
pub struct Damage {
    how: How,
    node: Option<u64>,
    damaged: Vec<String>,
}

impl Damage {
    pub(crate) fn of(how: How) -> Damage {
        Damage { how, node: None, damaged: Vec::new() }
    }

    /// Damages the largest file of the log, which holds what the node acknowledged.
    fn damage(&mut self, path: PathBuf, dice: &mut StdRng) -> std::io::Result<()> {
        let file = std::fs::OpenOptions::new().read(true).write(true).open(&path)?;
        // Zeros follow its records.
        let len = std::fs::read(&path)?.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1);
        if len < 2 {
            return Ok(());
        }
        match self.how {
            How::Flip => {
                let at = dice.random_range(0..len);
                let mut byte = [0];
                file.read_exact_at(&mut byte, at)?;
                byte[0] ^= 1 << dice.random_range(0..8);
                file.write_all_at(&byte, at)?;
                self.damaged.push(format!("{} at {at} of {len}", path.display()));
            }
            How::Truncate => {
                let keep = dice.random_range(0..len);
                file.set_len(keep)?;
                self.damaged.push(format!("{} from {len} to {keep}", path.display()));
            }
        }
        file.sync_all()
    }
}

impl Nemesis for Damage {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        let id = any_node(world, dice);
        world.cluster.kill(id);
        self.node = Some(id);
        self.damaged.clear();
        let size = |path: &PathBuf| path.metadata().map(|meta| meta.len()).unwrap_or_default();
        let wal = files_below(&world.cluster.node(id).data_dir().join("wal")).into_iter().max_by_key(size);
        if let Some(path) = wal {
            self.damage(path, dice).map_err(|error| error.to_string())?;
        }
        Ok(json!({"node": id, "damaged": self.damaged}))
    }

    fn look(&mut self, _world: &World) -> Bite {
        Bite { bit: !self.damaged.is_empty(), evidence: json!({"damaged": self.damaged}) }
    }

    fn end(&mut self, world: &World) {
        if let Some(id) = self.node.take() {
            world.cluster.start_node(id);
        }
    }
}

/// Every fsync of a node fails from some moment on. The node must stop.
#[derive(Default)]
pub struct Fsync {
    node: Option<u64>,
    tracer: Option<Tracer>,
}

const FSYNC_FAILS: &str = "fdatasync,fsync:error=EIO";
/// The node stops at its next fsync, which may come so late.
const STOPS_WITHIN: Duration = Duration::from_secs(40);

impl Nemesis for Fsync {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        let id = any_node(world, dice);
        let pid = world.cluster.pid(id).ok_or_else(|| format!("node {id} does not run"))?;
        self.tracer = Some(Tracer::attach(pid, FSYNC_FAILS));
        self.node = Some(id);
        Ok(json!({"node": id}))
    }

    fn look(&mut self, world: &World) -> Bite {
        let Some(id) = self.node else { return Bite { bit: false, evidence: Value::Null } };
        let stopped = world.cluster.stops_within(id, STOPS_WITHIN);
        let log = world.cluster.node(id).log();
        let said = log.lines().rev().find(|line| line.contains("this node stops")).unwrap_or_default().to_owned();
        Bite { bit: stopped && !said.is_empty(), evidence: json!({"node": id, "said": said}) }
    }

    fn end(&mut self, world: &World) {
        let Some(id) = self.node.take() else { return };
        if world.cluster.is_running(id) {
            world.cluster.kill(id);
        }
        self.tracer = None;
        world.cluster.reap(id);
        world.cluster.start_node(id);
    }
}

/// Additional time of each sync on a slow disk, ms.
const STALL_MS: Range<u64> = 100..600;

/// A slow disk, as on a busy machine. Needs the shim.
#[derive(Default)]
pub struct Slow {
    node: Option<u64>,
    before: u64,
    term: u64,
}

pub(super) fn term(world: &World) -> u64 {
    let terms = world.members().into_iter().filter_map(|id| world.cluster.status(id).ok());
    terms.map(|status| status.term).max().unwrap_or_default()
}

impl Nemesis for Slow {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        // Half of the time the leader's disk, since everybody waits for it.
        let id = if dice.random() { leader(world)? } else { any_node(world, dice) };
        (self.before, self.term) = (world.shim().stalled_count(id), term(world));
        world.shim().stall_syncs(id, STALL_MS);
        self.node = Some(id);
        Ok(json!({"node": id, "stall_ms": [STALL_MS.start, STALL_MS.end]}))
    }

    fn look(&mut self, world: &World) -> Bite {
        let stalled = self.node.map_or(0, |id| world.shim().stalled_count(id) - self.before);
        Bite { bit: stalled > 0, evidence: json!({"stalled": stalled, "elections": term(world) - self.term}) }
    }

    fn seconds(&self) -> Range<f64> {
        5.0..8.0
    }

    fn end(&mut self, world: &World) {
        if let Some(id) = self.node.take() {
            world.shim().stall_syncs(id, 0..0);
        }
    }
}
