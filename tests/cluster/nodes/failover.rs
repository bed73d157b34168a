//! Nodes are killed, stopped or cut off under a load of writes through a mount. Nothing acknowledged may be missing or
//! different, no error may reach the application, and the load must go on without help while two of three nodes live.
//! Pauses are reported, not asserted.

use crate::nodes::growth::end_of_stream;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::net::{Net, Rule};
use holdfast_tests::oracle::Load;
use holdfast_tests::process::{env_number, report, wait_for};
use std::time::{Duration, Instant};

const LEADER_KILLS: u64 = 6;

/// A mount of a cluster that syncs. The mount is dropped first: without its cluster, an unmount waits a minute for
/// answers.
struct Scene {
    mount: Mount,
    meta: String,
    cluster: Cluster,
}

impl Scene {
    /// The mount runs in the first client's namespace, if the shape has clients.
    fn new(shape: Shape) -> Scene {
        let clients = shape.clients;
        let cluster = Cluster::start_as(shape);
        let meta = cluster.format("load");
        let mount = match clients {
            0 => Mount::start(&meta),
            _ => Mount::start_as(&meta, &[], |command| cluster.net().inside(Net::client(0), &command)),
        };
        Scene { mount, meta, cluster }
    }

    fn load(&self) -> Load {
        let load = Load::start(&self.mount.dir, 4);
        load.wait_progress(40);
        load
    }

    /// Nothing acknowledged is lost, as seen by the mount that wrote it and by a new one.
    fn verify(&self, load: Load) {
        let evidence = load.stop();
        evidence.no_errors();
        evidence.verify(&self.mount.dir);
        let cold = Mount::start(&self.meta);
        evidence.verify(&cold.dir);
        report(&format!("{} acknowledged operations, none lost", evidence.acked_count()));
    }
}

/// Number of rounds. HOLDFAST_ROUNDS=50 gives meaningful figures.
fn rounds(usual: u64) -> u64 {
    env_number("HOLDFAST_ROUNDS", usual)
}

fn print_pauses(what: &str, pauses: &mut [Duration]) {
    pauses.sort_unstable();
    let at = |percent: usize| pauses[(pauses.len() * percent).div_ceil(100).max(1) - 1].as_millis();
    let (p50, p99, max, count) = (at(50), at(99), at(100), pauses.len());
    report(&format!(
        "longest pause of the application, {what}, {count} times: p50 {p50} ms, p99 {p99} ms, max {max} ms"
    ));
}

/// Repeats: harms the cluster under load with `hurt`, waits for the load to go on, and repairs each victim with `mend`.
fn under_load(
    what: &str,
    shape: Shape,
    usual_rounds: u64,
    hurt: impl Fn(&Cluster) -> Vec<u64>,
    mend: impl Fn(&Cluster, u64),
    goes_on: GoesOn,
) {
    let scene = Scene::new(shape);
    let load = scene.load();
    let mut pauses = Vec::new();
    for _ in 0..rounds(usual_rounds) {
        let since = Instant::now();
        let victims = hurt(&scene.cluster);
        if goes_on == GoesOn::Hurt {
            load.wait_progress(40);
            pauses.push(load.longest_pause(since));
        }
        victims.into_iter().for_each(|id| mend(&scene.cluster, id));
        scene.cluster.wait_ready();
        if goes_on == GoesOn::Mended {
            load.wait_progress(40);
            pauses.push(load.longest_pause(since));
        }
        scene.cluster.wait_caught_up();
        load.wait_progress(20);
    }
    print_pauses(what, &mut pauses);
    scene.verify(load);
}

/// When the load must go on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum GoesOn {
    /// While the victims are still down.
    Hurt,
    /// After they were repaired.
    Mended,
}

#[test]
fn killing_the_leader_loses_nothing_and_the_load_goes_on() {
    let hurt = |cluster: &Cluster| {
        let leader = cluster.leader();
        cluster.kill(leader);
        vec![leader]
    };
    under_load("leader killed", Shape::default(), LEADER_KILLS, hurt, Cluster::start_node, GoesOn::Hurt);
}

#[test]
fn killing_a_follower_loses_nothing_and_the_load_goes_on() {
    let hurt = |cluster: &Cluster| {
        let follower = cluster.follower();
        cluster.kill(follower);
        vec![follower]
    };
    under_load("follower killed", Shape::default(), 3, hurt, Cluster::start_node, GoesOn::Hurt);
}

#[test]
fn killing_all_three_loses_nothing() {
    let hurt = |cluster: &Cluster| {
        cluster.ids().into_iter().for_each(|id| cluster.kill(id));
        cluster.ids()
    };
    under_load("all three killed and started again", Shape::default(), 3, hurt, Cluster::start_node, GoesOn::Mended);
}

#[test]
fn a_stopped_leader_is_replaced_and_comes_back_as_a_follower() {
    let hurt = |cluster: &Cluster| {
        let leader = cluster.leader();
        cluster.pause(leader);
        vec![leader]
    };
    under_load("leader stopped (SIGSTOP)", Shape::default(), 2, hurt, Cluster::resume, GoesOn::Hurt);
}

#[test]
fn a_leader_that_only_clients_hear_is_replaced_and_comes_back_as_a_follower() {
    let hurt = |cluster: &Cluster| {
        let leader = cluster.leader();
        cluster.net().cut_from_peers(leader);
        vec![leader]
    };
    let shape = Shape { partitions: true, ..Shape::default() };
    under_load("leader cut off from its peers", shape, 2, hurt, |cluster, id| cluster.net().heal(id), GoesOn::Hurt);
}

#[test]
fn a_leader_that_nobody_can_call_hands_over() {
    let hurt = |cluster: &Cluster| {
        let leader = cluster.leader();
        cluster.net().apply(leader, &[Rule::ClosePort(cluster.node(leader).port)]);
        vec![leader]
    };
    let shape = Shape { partitions: true, ..Shape::default() };
    under_load("nobody can call the leader", shape, 2, hurt, |cluster, id| cluster.net().heal(id), GoesOn::Hurt);
}

#[test]
fn a_client_that_is_cut_off_from_the_leader_only_works_through_a_follower() {
    let client = Net::client(0);
    let hurt = |cluster: &Cluster| {
        let leader = cluster.leader();
        cluster.net().apply(client, &Rule::apart_from(&[leader]));
        vec![client]
    };
    let shape = Shape { partitions: true, clients: 1, ..Shape::default() };
    under_load("client cut off from the leader", shape, 2, hurt, |cluster, id| cluster.net().heal(id), GoesOn::Hurt);
}

#[test]
fn sigterm_hands_leadership_over_first() {
    let hurt = |cluster: &Cluster| {
        let leader = cluster.leader();
        assert_eq!(cluster.terminate(leader), Some(0), "metad must exit with 0 on SIGTERM");
        vec![leader]
    };
    under_load("leader ended by SIGTERM", Shape::default(), 3, hurt, Cluster::start_node, GoesOn::Hurt);
}

#[test]
fn a_rolling_restart_of_all_nodes_is_no_error_to_anybody() {
    let scene = Scene::new(Shape::default());
    let load = scene.load();
    let mut pauses = Vec::new();
    for _ in 0..rounds(1) {
        let since = Instant::now();
        for id in scene.cluster.ids() {
            assert_eq!(scene.cluster.terminate(id), Some(0));
            scene.cluster.bring_back(&[id]);
        }
        load.wait_progress(20);
        pauses.push(load.longest_pause(since));
    }
    print_pauses("rolling restart", &mut pauses);
    scene.verify(load);
}

#[test]
fn leadership_is_transferred_on_demand_without_an_error() {
    let scene = Scene::new(Shape::default());
    let load = scene.load();
    for _ in 0..3 {
        let leader = scene.cluster.leader();
        let next = leader % 3 + 1;
        scene.cluster.holdfast(&["cluster", "transfer-leader", &scene.meta, "--to", &next.to_string()]).ok("transfer");
        wait_for("the chosen leader", || scene.cluster.leader_now().filter(|&leader| leader == next));
        scene.cluster.holdfast(&["cluster", "transfer-leader", &scene.meta, "--to", &next.to_string()]).ok("again");
        load.wait_progress(20);
    }
    scene.verify(load);
}

#[test]
fn a_follower_tells_a_searching_client_of_a_new_leader() {
    let cluster = Cluster::start();
    // A busy machine has elections of its own, which the chosen follower may win.
    let said = wait_for("a follower that outlives its leader", || {
        let hello = holdfast_proto::version::hello();
        let follower = cluster.follower();
        let said = end_of_stream(&cluster.node(follower).addr(), hello, || cluster.kill(cluster.leader()));
        if cluster.is_running(follower) {
            return Some(said);
        }
        cluster.bring_back(&[follower]);
        None
    });
    assert_eq!(said, "there is a new leader");
}
