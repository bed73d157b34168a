//! A mount that is far from the cluster reads metadata ahead. These tests count its queries, and time nothing.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::proxy::Proxy;
use holdfast_tests::shell;
use std::fs;
use std::process::Command;
use std::time::Duration;

const DIRS: u64 = 60;
const CACHES: [&str; 4] = ["--read-only", "--attr-cache=60", "--entry-cache=60", "--open-cache=60"];

struct Regions {
    home: Mount,
    far: String,
    _cluster: Cluster,
}

fn dir(number: u64) -> String {
    format!("tree/{}/{number}", number / 10)
}

impl Regions {
    /// Each directory has a file and a link to it.
    fn apart(round_trip_ms: u64) -> Regions {
        let proxy = Proxy::start(0);
        let cluster =
            Cluster::prepare(Shape { node_count: 1, advertise: Some(vec![proxy.port]), ..Shape::without_sync() });
        proxy.aim(cluster.node(1).port);
        cluster.start_node(1);
        cluster.wait_ready();
        let home = Mount::start_with(&cluster.format("v"), &["-o", "noatime"]);
        for number in 0..DIRS {
            let dir = home.path(&dir(number));
            fs::create_dir_all(&dir).and_then(|()| fs::write(dir.join("f"), number.to_string())).expect("writes");
            std::os::unix::fs::symlink("f", dir.join("link")).expect("links");
        }
        // The leader prefetches nothing that has just changed.
        std::thread::sleep(Duration::from_secs(1));
        proxy.delay(Duration::from_millis(round_trip_ms));
        Regions { home, far: format!("holdfast://127.0.0.1:{}/v", proxy.port), _cluster: cluster }
    }

    fn mount(&self, options: &[&str]) -> Mount {
        Mount::start_with(&self.far, &[options, &["-o", "noatime"]].concat())
    }

    /// A new mount on which a program has asked little. On a busy machine a promise may run out now and then.
    fn walked(&self, options: &[&str], line: &str, queries_max: u64) -> Mount {
        wait_for("a cold walk that asks little", || {
            let far = self.mount(options);
            assert_eq!(sh(&far, line), sh(&self.home, line));
            let queries = far.asked_count(&["lookup", "getattr", "open", "readdir", "readlink", "read_slices"]);
            process::report(&format!("{line}: {queries} queries"));
            (queries <= queries_max).then_some(far)
        })
    }
}

fn sh(mount: &Mount, line: &str) -> String {
    let mut command = Command::new("sh");
    command.args(shell::script("-c", line)).current_dir(&mount.dir);
    process::run(command).ok(line).stdout
}

#[test]
fn cold_walks_ask_little_and_each_later_change_is_seen_at_once() {
    let regions = Regions::apart(20);
    regions.walked(&[], "ls -lR tree", DIRS / 2);
    let far = regions.walked(&[], "tar c tree | cksum", DIRS);
    for (number, change) in (0..).zip(["echo new >f", "printf 7 1<>f", "mv f g", "ln -sf g link", "chmod 600 f"]) {
        sh(&regions.home, &format!("cd {} && {change}", dir(number)));
        let look = format!("tar c {} | cksum", dir(number));
        assert_eq!(sh(&far, &look), sh(&regions.home, &look), "{change}");
    }
}

#[test]
fn one_path_prefetches_nothing_and_neither_does_a_mount_without_read_ahead() {
    let regions = Regions::apart(20);
    for (options, line) in [(&[][..], "cat tree/0/0/f"), (&["--read-ahead=0"], "find tree/0")] {
        assert_eq!(regions.walked(options, line, u64::MAX).asked_count(&["guess"]), 0);
    }
}

#[test]
fn a_writer_recalls_only_one_of_many_unused_prefetches() {
    let regions = Regions::apart(20);
    let far = regions.walked(&[], "cat tree/0/0/f tree/1/10/f tree/2/20/f && sleep 1", u64::MAX);
    let mut dirs = (DIRS / 2..DIRS).map(dir);
    fs::write(regions.home.path(&dirs.next().expect("one")).join("f"), "new").expect("writes");
    wait_for("the recall of a prefetch", || (far.asked_count(&["recalled"]) == 1).then_some(()));
    // Its answer follows the return.
    sh(&far, "stat -f .");
    dirs.for_each(|dir| fs::write(regions.home.path(&dir).join("f"), "new").expect("writes"));
    assert_eq!(sh(&far, "cat tree/5/*/f"), "new".repeat(10));
    assert_eq!(far.asked_count(&["recalled"]), 1);
}

#[test]
fn with_the_three_caches_it_works_where_promises_arrive_too_late() {
    let regions = Regions::apart(200);
    let far = regions.walked(&CACHES, "tar c tree | cksum", DIRS / 2);
    sh(&regions.home, "echo new >tree/0/0/f");
    wait_for("the new bytes", || (sh(&far, "cat tree/0/0/f") == "new\n").then_some(()));
}
