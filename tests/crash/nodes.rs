//! Nodes of a cluster under load die at each crash point, one after the other or all at once, with and without a power
//! loss of their disks.

use crate::load::Load;
use crate::ways::Way;
use holdfast_proto::crash_points::Point;
use holdfast_proto::pb;
use holdfast_tests::admin::{self, runtime};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::{process, trap};
use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// If a node has not died after this time, it does not reach the point.
const PATIENCE: Duration = Duration::from_secs(40);
/// When all nodes shall die, the last ones may not reach the point without the others. They are killed after this time.
const OTHERS: Duration = Duration::from_secs(3);
/// Acknowledged operations between two crashes.
const PROGRESS: u64 = 12;

/// A cluster under load.
struct World {
    cluster: Cluster,
    load: Load,
    /// When a node dies, its disk loses power too.
    power: bool,
}

/// Asks a node for a checkpoint, without waiting for it.
fn ask_for_checkpoint(addr: &str) {
    let url = format!("http://{addr}");
    runtime().spawn(async move {
        let mut admin = pb::admin_client::AdminClient::connect(url).await.map_err(drop)?;
        // The node may die while it makes the checkpoint.
        admin.checkpoint(pb::CheckpointRequest {}).await.map_err(drop)
    });
}

/// A verification begins with a drain, which leaves a journal.
fn ask_for_journal(addr: &str) {
    let url = format!("http://{addr}");
    drop(runtime().block_on(async move {
        let mut admin = pb::admin_client::AdminClient::connect(url).await.map_err(drop)?;
        admin.verify(pb::VerifyRequest::default()).await.map_err(drop)
    }));
}

impl World {
    fn start(power: bool) -> World {
        process::use_faulty_binaries();
        let disk_mib = power.then_some(192);
        let env = vec![("HOLDFAST_METAD_RESERVE_MIB".to_owned(), "8".to_owned())];
        let cluster = Cluster::start_as(Shape { disk_mib, env, ..Shape::default() });
        let load = Load::start(&cluster.format("v"));
        World { cluster, load, power }
    }

    fn set(&self, id: u64, point: Point, nth: u64) {
        trap::set(&self.cluster.node(id).trap(), point, nth);
    }

    /// Waits until node `id` has died at `point`. Calls `provoke` again and again until then.
    fn wait_dead(&self, id: u64, point: Point, mut provoke: impl FnMut()) {
        let start = Instant::now();
        while self.cluster.is_running(id) {
            assert!(start.elapsed() < PATIENCE, "node {id} did not reach {point:?}");
            provoke();
            std::thread::sleep(Duration::from_millis(20));
        }
        self.died(id, point);
    }

    fn died(&self, id: u64, point: Point) {
        self.cluster.reap(id);
        assert!(trap::has_caught(&self.cluster.node(id).trap()), "node {id} ended, but not at {point:?}");
        self.power_loss(id);
    }

    fn power_loss(&self, id: u64) {
        if self.power {
            self.cluster.node(id).disk().power_off();
            self.cluster.node(id).disk().power_on(0);
        }
    }

    /// Chooses the node that shall die next. Some ways need the leader, some a follower.
    fn pick(&self, way: Way, number: usize) -> u64 {
        let leader = self.cluster.leader();
        match way {
            Way::Cut => leader,
            Way::Transfer => leader % 3 + 1,
            // Its journals need to pile up only once.
            Way::Join => 1,
            _ => number as u64 % 3 + 1,
        }
    }

    /// Makes node `id` die at `point`, when it gets there for the `nth` time.
    fn crash(&self, id: u64, point: Point, nth: u64) {
        let cluster = &self.cluster;
        let others = || cluster.ids().into_iter().filter(move |other| *other != id);
        let addr = cluster.node(id).addr();
        match Way::to(point) {
            Way::Load => {
                self.set(id, point, nth);
                return self.wait_dead(id, point, || {});
            }
            Way::Election => {
                self.set(id, point, nth);
                return self.wait_dead(id, point, || self.elect(id));
            }
            Way::Checkpoint => {
                self.set(id, point, nth);
                return self.wait_dead(id, point, || ask_for_checkpoint(&addr));
            }
            Way::Join => {
                self.set(id, point, nth);
                return self.wait_dead(id, point, || ask_for_journal(&addr));
            }
            Way::Redo => {
                self.set(id, Point::ImageWritten, 1);
                self.wait_dead(id, Point::ImageWritten, || ask_for_checkpoint(&addr));
            }
            Way::Cut => {
                self.lead_alone(id);
                cluster.kill(id);
                others().for_each(|other| cluster.kill(other));
                others().for_each(|other| cluster.start_node(other));
                self.load.wait_progress(PROGRESS);
            }
            Way::Transfer => {
                cluster.kill(id);
                self.outrun(others().collect());
            }
            Way::Start => cluster.kill(id),
            way => {
                cluster.kill(id);
                self.damage(id, way);
            }
        }
        self.set(id, point, nth);
        cluster.start_node(id);
        self.wait_dead(id, point, || {});
    }

    /// Leaves the leader with a log entry that no other node has. The other nodes are paused then.
    fn lead_alone(&self, leader: u64) {
        let others = || self.cluster.ids().into_iter().filter(|id| *id != leader);
        let status = || process::wait_for("the leader's status", || self.cluster.status(leader).ok());
        process::wait_for("an entry of the leader alone, synced", || {
            let still = self.load.still();
            others().for_each(|id| self.cluster.pause(id));
            let (sent, start) = (status().last_log, Instant::now());
            self.load.one_more();
            // It can fail if the client has another request in progress, because proposals wait for each other.
            while start.elapsed() < Duration::from_secs(1) {
                if status().members.iter().any(|member| member.id == leader && member.matched > sent) {
                    return Some(());
                }
            }
            others().for_each(|id| self.cluster.resume(id));
            drop(still);
            self.load.wait_progress(PROGRESS);
            None
        });
    }

    /// Makes these nodes go on until their leader's log no longer has the entries that the stopped node needs next.
    fn outrun(&self, others: Vec<u64>) {
        // A checkpoint purges the log up to the previous checkpoint, so two are needed.
        for _ in 0..2 {
            self.load.wait_progress(PROGRESS);
            for other in &others {
                assert!(admin::checkpoint(&self.cluster.node(*other).addr()).0.index > 0);
            }
        }
        // A leader keeps some log for a node that may come back soon. A follower does not, so make one the leader.
        let leader = self.cluster.leader();
        process::wait_for("another leader", || {
            self.elect(leader);
            self.cluster.leader_now().filter(|now| *now != leader)
        });
    }

    /// Causes an election in which the node votes. If it leads, it hands over.
    fn elect(&self, id: u64) {
        let Some(leader) = self.cluster.leader_now() else { return };
        let to = if leader == id { 0 } else { id };
        // Errors do not matter: `provoke` repeats this until the node has died.
        drop(admin::transfer_leader(&self.cluster.node(leader).addr(), to));
    }

    /// Damages the data of a stopped node, so that it takes this way when it starts.
    fn damage(&self, id: u64, way: Way) {
        let data = self.cluster.node(id).data_dir();
        match way {
            Way::SuspectImage => fs::write(data.join("image/SUSPECT"), "by a test").expect("writes"),
            Way::LostLog => fs::remove_dir_all(data.join("wal")).expect("removes"),
            Way::TornLog => {
                let files = fs::read_dir(data.join("wal")).expect("lists").map(|file| file.expect("lists").path());
                let last: PathBuf = files.max().expect("there is a log");
                let mut file = fs::File::options().append(true).open(last).expect("opens");
                file.write_all(&[0xff; 64]).expect("writes");
            }
            Way::Wiped if self.power => self.cluster.node(id).disk().wipe(),
            Way::Wiped => self.cluster.wipe(id),
            way => unreachable!("{way:?} needs no damage"),
        }
    }

    /// Starts these nodes, and waits until all three are voters and the load goes on.
    fn bring_back(&self, ids: &[u64]) {
        self.cluster.bring_back(ids);
        process::wait_for("three voters", || {
            let members = self.cluster.status(self.cluster.leader_now()?).ok()?.members;
            (members.len() == 3 && members.iter().all(|member| member.state == "voter")).then_some(())
        });
        self.load.wait_progress(PROGRESS);
    }

    /// Makes all nodes die at `point` at the same time. Kills those that do not reach it because the others are dead.
    fn crash_all(&self, point: Point) {
        let cluster = &self.cluster;
        cluster.ids().into_iter().for_each(|id| self.set(id, point, 1));
        let (start, mut first) = (Instant::now(), None);
        let running = || cluster.running();
        while !running().is_empty() && first.is_none_or(|first: Instant| first.elapsed() < OTHERS) {
            assert!(start.elapsed() < PATIENCE, "no node reached {point:?}");
            if running().len() < 3 {
                first.get_or_insert_with(Instant::now);
            }
            if Way::to(point) == Way::Checkpoint {
                running().into_iter().for_each(|id| ask_for_checkpoint(&cluster.node(id).addr()));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        for id in cluster.ids() {
            if trap::clear(&cluster.node(id).trap()) {
                cluster.kill(id);
            }
            self.died(id, point);
        }
        self.bring_back(&cluster.ids());
    }

    /// Makes one node after the other die, at each point.
    fn crash_everywhere(&self) {
        let points = Point::ALL.iter().copied().filter(|point| Way::to(*point).is_of_nodes());
        let crashes = points.flat_map(|point| Way::times(point).map(move |nth| (point, nth)));
        for (number, (point, nth)) in crashes.enumerate() {
            let started = Instant::now();
            let id = self.pick(Way::to(point), number);
            self.crash(id, point, nth);
            self.bring_back(&[id]);
            process::report(&format!("node {id} at {point:?}, time {nth}: {:.1?}", started.elapsed()));
        }
        self.cluster.verify();
    }

    fn finish(self) {
        let World { cluster, load, .. } = self;
        process::report(&format!("{} operations, nothing is lost", load.finish()));
        cluster.verify();
    }
}

#[test]
fn a_node_that_is_killed_at_any_step_comes_back_and_nothing_is_lost() {
    let world = World::start(false);
    world.crash_everywhere();
    world.finish();
}

#[test]
fn a_node_that_loses_power_at_any_step_comes_back_and_nothing_is_lost() {
    let world = World::start(true);
    world.crash_everywhere();
    world.finish();
}

#[test]
fn all_nodes_that_lose_power_at_once_at_any_step_come_back_and_nothing_is_lost() {
    use Point::*;
    let world = World::start(true);
    let points = [LogAppended, LogFlushed, LogAcknowledged, JournalNamed, ImageWritten, CheckpointNamed];
    for point in points.into_iter().chain([CheckpointRemoved, LogPurged]) {
        world.crash_all(point);
    }
    world.finish();
}
