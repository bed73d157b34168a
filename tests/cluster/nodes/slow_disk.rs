//! Slow disks and busy processors may slow down writes, but must not cause elections. If a leader fails meanwhile, a
//! new one must still be found.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::oracle::Load;
use holdfast_tests::process::{env_number, report};
use std::thread;
use std::time::{Duration, Instant};

const STALL: Duration = Duration::from_millis(500);
const SPINNERS: usize = 16;
/// One leader was stopped, and a few candidates may not get their votes in time.
const ELECTIONS_MAX: u64 = 8;

/// A cluster with its own disks, under load. The mount is dropped before the cluster.
struct Scene {
    load: Load,
    mount: Mount,
    cluster: Cluster,
}

impl Scene {
    fn new() -> Scene {
        let env = vec![("HOLDFAST_METAD_RESERVE_MIB".to_owned(), "8".to_owned())];
        let cluster = Cluster::start_as(Shape { disk_mib: Some(160), torn: true, env, ..Shape::default() });
        let mount = Mount::start(&cluster.format("load"));
        let load = Load::start(&mount.dir, 4);
        load.wait_progress(40);
        Scene { load, mount, cluster }
    }

    /// The current term. It grows with each election.
    fn term(&self) -> u64 {
        let says = self.cluster.ids().into_iter().filter_map(|id| self.cluster.status(id).ok());
        says.map(|status| status.term).max().expect("a node that answers")
    }

    /// Makes each flush on the disks of these nodes take this long.
    fn slow_down(&self, ids: &[u64], flush_takes: Duration) {
        ids.iter().for_each(|id| self.cluster.node(*id).disk().slow_down(flush_takes));
    }

    fn verify(self) {
        let evidence = self.load.stop();
        evidence.no_errors();
        evidence.verify(&self.mount.dir);
    }
}

/// How long each disk is slow. HOLDFAST_SLOW_DISK_S=20 gives meaningful figures.
fn slow_for() -> Duration {
    Duration::from_secs(env_number("HOLDFAST_SLOW_DISK_S", 2))
}

/// Keeps all processors busy.
fn full_load(longest: Duration) {
    let end = Instant::now() + longest;
    let spin = move || while Instant::now() < end {};
    let spinners: Vec<_> = (0..SPINNERS).map(|_| thread::spawn(spin)).collect();
    spinners.into_iter().for_each(|spinner| spinner.join().expect("spins"));
}

#[test]
fn slow_disks_and_full_load_cost_no_leader() {
    let scene = Scene::new();
    let (before, all) = (scene.term(), scene.cluster.ids());
    let groups = all.chunks(1).chain([&all[..]]);
    for group in groups {
        let since = Instant::now();
        scene.slow_down(group, STALL);
        thread::sleep(slow_for());
        scene.slow_down(group, Duration::ZERO);
        scene.load.wait_progress(20);
        let pause = scene.load.longest_pause(since).as_millis();
        report(&format!("disks of {group:?} slow: longest pause of the application {pause} ms, term {}", scene.term()));
    }
    let since = Instant::now();
    full_load(STALL);
    scene.load.wait_progress(20);
    report(&format!("full load: longest pause of the application {} ms", scene.load.longest_pause(since).as_millis()));
    assert_eq!(scene.term(), before, "the term has grown: there were elections");
    scene.verify();
}

#[test]
fn with_slow_disks_a_new_leader_is_found_and_stays() {
    let scene = Scene::new();
    let (before, leader, all) = (scene.term(), scene.cluster.leader(), scene.cluster.ids());
    scene.slow_down(&all, Duration::from_millis(200));
    let since = Instant::now();
    scene.cluster.pause(leader);
    thread::sleep(Duration::from_millis(700));
    scene.cluster.resume(leader);
    scene.load.wait_progress(20);
    let (pause, elections) = (scene.load.longest_pause(since), scene.term() - before);
    report(&format!("leader stopped, all disks slow: longest pause {} ms, {elections} elections", pause.as_millis()));
    assert!(elections <= ELECTIONS_MAX, "{elections} elections, at most {ELECTIONS_MAX} are fine");
    scene.slow_down(&all, Duration::ZERO);
    scene.verify();
}
