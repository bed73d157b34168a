//! A disk that hangs, below a node whose process and network live. Such a node may exit by itself. Like its systemd
//! unit, the fault starts it again once the disk works.

use super::process::mostly_leader;
use super::{Bite, Nemesis, SICK_SECONDS};
use crate::checker::calls::LOOKS_HEALTHY;
use crate::run::world::World;
use holdfast_tests::torn_disk::Hang;
use holdfast_tests::{admin, process};
use rand::rngs::StdRng;
use serde_json::{Value, json};
use std::ops::Range;
use std::time::Duration;

/// Some faults end before a node gives its disk up after about 20 s, and some later.
const SECONDS_MAX: f64 = 32.0;
/// A node that has just given up may take so long to exit: it waits for its parts, and for its log.
const EXITS_WITHIN: Duration = Duration::from_secs(10);

pub struct HungDisk {
    hang: Hang,
    node: Option<u64>,
}

impl HungDisk {
    pub(crate) fn of(hang: Hang) -> HungDisk {
        HungDisk { hang, node: None }
    }
}

/// Restarts the node, so that little of its state is in memory, and drops its files from the page cache. If it has led,
/// it leads again.
fn cool_down(world: &World, id: u64) {
    let cluster = &world.cluster;
    let has_led = cluster.leader_now() == Some(id);
    cluster.terminate(id);
    cluster.start_node(id);
    process::wait_for("the restarted node to answer", || cluster.status(id).ok());
    // Another fault may prevent that. Then the disk of a follower hangs.
    if let Some(leader) = cluster.leader_now().filter(|leader| has_led && *leader != id) {
        let _ = admin::transfer_leader(&cluster.node(leader).addr(), id);
    }
    cluster.node(id).disk().drop_caches();
}

impl Nemesis for HungDisk {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        let id = mostly_leader(world, dice)?;
        let node = world.cluster.node(id);
        if self.hang == Hang::Reads {
            cool_down(world, id);
        }
        let leads = world.cluster.leader_now() == Some(id);
        node.disk().hang(Some(self.hang));
        if self.hang == Hang::Reads {
            // Workloads may use only cached keys. A verification reads all others.
            let addr = node.addr();
            admin::runtime().spawn(async move { admin::verify(&addr, 0).await });
        }
        self.node = Some(id);
        Ok(json!({"node": id, "leads": leads}))
    }

    fn look(&mut self, world: &World) -> Bite {
        let Some(id) = self.node else { return Bite { bit: false, evidence: Value::Null } };
        let held = world.cluster.node(id).disk().held_count();
        let mut evidence = json!({"held_requests": held, "leader": world.cluster.leader_now()});
        if held > 0 && world.cluster.status(id).is_ok_and(|status| status.ready) {
            evidence[LOOKS_HEALTHY] = json!(id);
        }
        Bite { bit: held > 0, evidence }
    }

    fn seconds(&self) -> Range<f64> {
        SICK_SECONDS.start..SECONDS_MAX
    }

    fn end(&mut self, world: &World) {
        let Some(id) = self.node.take() else { return };
        world.cluster.node(id).disk().hang(None);
        if world.cluster.stops_within(id, EXITS_WITHIN) {
            world.cluster.reap(id);
            world.cluster.start_node(id);
        }
    }
}
