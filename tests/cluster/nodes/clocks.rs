//! Wrong clocks on nodes: files get true times in the order of their changes, and a node with a wrong clock does not
//! lead.

use holdfast_tests::admin::http_get;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use holdfast_tests::shim::Shim;
use std::fs;
use std::time::{Duration, SystemTime};

const TWO_HOURS_MS: i64 = 7_200_000;
/// Allowed error of a timestamp. Nodes compare their clocks over a network, on a busy machine.
const ERROR_MAX: Duration = Duration::from_secs(1);

/// A mount, and a cluster whose nodes start with wrong clocks.
struct Scene {
    mount: Mount,
    cluster: Cluster,
    shim: Shim,
    /// Time of the last change.
    last: Option<SystemTime>,
    changes: u32,
}

impl Scene {
    fn start(ahead_ms: i64) -> Scene {
        let dir = process::scratch_dir("clocks");
        let shim = Shim::new(&dir, 1..=3);
        for id in 1..=3 {
            shim.set_clocks(id, ahead_ms * 1_000_000, 1.0);
        }
        let cluster = Cluster::start_as(Shape { env: shim.env("{id}").to_vec(), no_sync: true, ..Shape::default() });
        let mount = Mount::start(&cluster.format("clocks"));
        Scene { mount, cluster, shim, last: None, changes: 0 }
    }

    fn set(&self, id: u64, ahead_ms: i64) {
        self.shim.set_clocks(id, ahead_ms * 1_000_000, 1.0);
    }

    /// Makes a directory. Returns its mtime, and whether that is the true time.
    fn change(&mut self) -> (SystemTime, bool) {
        self.changes += 1;
        let path = self.mount.path(&self.changes.to_string());
        let before = SystemTime::now();
        fs::create_dir(&path).expect("mkdir");
        let made = fs::metadata(&path).expect("stat").modified().expect("mtime");
        (made, made > before - ERROR_MAX && made < SystemTime::now() + ERROR_MAX)
    }

    fn change_in_true_time_and_order(&mut self) {
        let (made, is_true) = self.change();
        assert!(is_true, "{made:?} is not now, {:?}", SystemTime::now());
        assert!(self.last.is_none_or(|last| last < made), "{made:?} came after {:?}", self.last);
        self.last = Some(made);
        std::thread::sleep(Duration::from_millis(20));
    }

    /// Makes changes until the node has handed over leadership and gives its clock as the reason.
    fn change_until_it_hands_over(&mut self, id: u64, step: impl Fn(&Scene)) {
        process::wait_for("the node to hand over", || {
            step(self);
            self.change_in_true_time_and_order();
            let status = self.cluster.status(id).ok()?;
            (status.role != "leader" && status.unfit.contains("its clock is")).then_some(())
        });
        let metrics = http_get(self.cluster.node(id).admin_port, "/metrics");
        assert!(metrics.contains("holdfast_metad_unfit_to_lead 1"), "{metrics}");
        assert!(self.cluster.node(id).log().contains("this node should not lead"));
        let shown = self.cluster.holdfast(&["cluster", "status", &self.cluster.meta("")]).ok("status").stdout;
        assert!(shown.contains(&format!("node {id} should not lead: its clock is")), "{shown}");
        self.set(id, 0);
        process::wait_for("the node to be fit again", || {
            self.cluster.status(id).ok().filter(|status| status.unfit.is_empty())
        });
    }
}

#[test]
fn a_leader_whose_clock_jumps_or_drifts_stamps_true_times_and_hands_over() {
    let mut scene = Scene::start(0);
    scene.change_in_true_time_and_order();
    for ahead_ms in [TWO_HOURS_MS, -TWO_HOURS_MS] {
        let leader = scene.cluster.leader();
        scene.set(leader, ahead_ms);
        scene.change_until_it_hands_over(leader, |_| {});
    }
    let leader = scene.cluster.leader();
    let start = SystemTime::now();
    scene.change_until_it_hands_over(leader, |scene| {
        // The clock gains half a second in each second.
        scene.set(leader, start.elapsed().unwrap_or_default().as_millis() as i64 / 2);
    });
}

#[test]
fn times_that_wrong_clocks_set_two_hours_ahead_are_true_again_soon_after_the_clocks_are() {
    let mut scene = Scene::start(TWO_HOURS_MS);
    let (made, _) = scene.change();
    assert!(
        made > SystemTime::now() + Duration::from_secs(7_000),
        "the clocks of all nodes are wrong, so the time must be too"
    );
    (1..=3).for_each(|id| scene.set(id, 0));
    process::wait_for("true times", || scene.change().1.then_some(()));
    (0..10).for_each(|_| scene.change_in_true_time_and_order());
    // The wrong times must not come back with a restart. Each node compares its clock every two seconds.
    std::thread::sleep(Duration::from_secs(3));
    let leader = scene.cluster.leader();
    scene.cluster.terminate(leader);
    scene.cluster.bring_back(&[leader]);
    (0..10).for_each(|_| scene.change_in_true_time_and_order());
}
