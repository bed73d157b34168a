//! The cluster records the data that mounts lose, and `holdfast doctor` names the file and the machine.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::disk::Disk;
use holdfast_tests::files::write_scattered;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for, with_own_fds};
use holdfast_tests::scene::Scene;
use serde_json::Value;
use std::fs::{self, File};
use std::io::Write;

const MIB: usize = 1 << 20;

/// The findings about lost data, as lines "severity: problem".
fn losses(meta: &str) -> String {
    let mut command = process::command("holdfast");
    command.args(["doctor", meta, "--json"]);
    let ended = process::run(command);
    let report: Value = serde_json::from_str(&ended.stdout).expect(&ended.stderr);
    let findings = report["findings"].as_array().expect("a list").iter();
    let line = |finding: &Value| ["severity", "problem"].map(|key| finding[key].as_str().expect("text")).join(": ");
    findings.filter(|finding| finding["kind"] == "lost-data").map(line).collect::<Vec<_>>().join("\n")
}

fn wait_for_loss(meta: &str, words: &str) -> String {
    wait_for(words, || Some(losses(meta)).filter(|found| found.contains(words)))
}

#[test]
fn doctor_names_data_that_another_mount_has_superseded_and_not_that_of_a_removed_file() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let disk = Disk::new(&process::scratch_dir("store").join("disk"), 64);
    let meta = cluster.meta("small");
    let bucket = disk.dir.join("objects");
    cluster.holdfast(&["format", &meta, "--storage", "file", "--bucket", bucket.to_str().unwrap()]).ok("format");
    let here = Mount::start(&meta);
    let there = Mount::start(&meta);
    disk.fill(MIB as u64);
    let paths = ["removed", "superseded"].map(|name| here.path(name));
    with_own_fds(move || {
        for mut file in paths.map(|path| File::create(path).unwrap()) {
            // A write may already know that the store is full. The data of the first one stays.
            drop(file.write_all(&vec![1; 3 * MIB]));
        }
    });
    fs::remove_file(there.path("removed")).unwrap();
    // So few bytes at a time need no room in the store.
    write_scattered(there.path("superseded"), b"newer");
    nix::unistd::truncate(&there.path("superseded"), 5).unwrap();
    disk.empty();

    let found = wait_for_loss(&meta, r#"lost data of /superseded in volume "small""#);
    assert!(found.starts_with("data-at-risk: the machine ") && found.contains("another client changed"), "{found}");
    assert!(found.contains(here.dir.to_str().unwrap()) && found.lines().count() == 1, "{found}");
    assert_eq!(fs::read(there.path("superseded")).unwrap(), b"newer");
    fs::remove_file(there.path("superseded")).unwrap();
    assert!(losses(&meta).starts_with("advice: "));
}

#[test]
fn doctor_names_the_directory_in_which_an_evicted_mount_has_lost_its_steps() {
    let mut scene = Scene::start("");
    scene.mount("--writeback");
    scene.mount("");
    let script = r#"
        session() { holdfast status | python3 -c "import json, sys
print(next(it['session'] for it in json.load(sys.stdin)['sessions'] if it['mountpoint'] == '$A'))"; }
        for round in $(seq 20); do
            evicted=$(session)
            mkdir $A/d$round; touch $A/d$round/{1..9}; sync $A/d$round
            : >$A/d$round/unsent; kill -STOP $SERVER
            holdfast cluster evict $HOLDFAST_META $evicted; ls $B/d$round >names
            kill -CONT $SERVER
            grep -q unsent names || { echo d$round >lossy; break; }
            until ls $A && [ "$(session)" ]; do sleep 0.1; done
        done"#;
    scene.variables.push(("SERVER".to_owned(), scene.mounts[0].serving_pid().to_string()));
    scene.sh(script);
    let dir = fs::read_to_string(scene.dir.join("lossy")).expect("one round loses a step");
    let found = wait_for_loss(&scene.meta, &format!(r#"lost data of /{} in volume "vol""#, dir.trim()));
    assert!(found.contains("never reached the cluster"), "{found}");
}
