//! Mounts that ask followers (`--read-from any`) show each change at once, like all others.

use holdfast_tests::admin::http_get;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use std::fs;
use std::time::Instant;

/// How many questions of clients a node has answered.
fn answered(cluster: &Cluster, id: u64) -> u64 {
    let page = http_get(cluster.node(id).admin_port, "/metrics");
    let count = page.lines().find_map(|line| line.strip_prefix("holdfast_metad_reads_total "));
    count.map_or(0, |count| count.parse().expect("a number"))
}

fn answered_by_followers(cluster: &Cluster) -> u64 {
    let leader = cluster.leader();
    cluster.running().into_iter().filter(|id| *id != leader).map(|id| answered(cluster, id)).sum()
}

/// A change on one mount is seen by the next call on the other.
fn take_turns(writer: &Mount, reader: &Mount, rounds: usize) {
    for round in 1..=rounds {
        let (name, size) = (format!("d/f{}", round % 7), 1 + round * 100);
        fs::write(writer.path(&name), vec![round as u8; size]).expect("writes");
        assert_eq!(fs::metadata(reader.path(&name)).expect("is there").len(), size as u64, "round {round}");
        assert!(fs::read(reader.path(&name)).expect("reads") == vec![round as u8; size], "round {round}");
        fs::remove_file(writer.path(&name)).expect("removes");
        assert!(!reader.path(&name).exists(), "round {round}");
    }
}

#[test]
fn followers_answer_and_show_every_change_at_once() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let meta = cluster.format("v");
    let writer = Mount::start(&meta);
    let reader = Mount::start_with(&meta, &["--no-leases", "--read-from", "any"]);
    fs::create_dir(writer.path("d")).expect("makes");
    wait_for("a follower to answer", || {
        let _ = fs::read_dir(reader.path("d")).expect("lists").count();
        (answered_by_followers(&cluster) > 0).then_some(())
    });
    let (asked, before) = (["lookup", "getattr", "open", "readdir", "read_slices"], answered_by_followers(&cluster));
    let asked_before = reader.asked_count(&asked);
    take_turns(&writer, &reader, 60);
    let by_followers = answered_by_followers(&cluster) - before;
    let share = by_followers as f64 / (reader.asked_count(&asked) - asked_before) as f64;
    assert!(share > 0.8, "followers answered {share} of the questions");

    // A follower that hangs, and one that dies, cost a moment, and the truth goes on.
    let follower = cluster.follower();
    cluster.pause(follower);
    let paused = Instant::now();
    take_turns(&writer, &reader, 20);
    println!("    20 rounds beside a stopped follower: {:?}", paused.elapsed());
    cluster.resume(follower);
    cluster.kill(cluster.leader());
    take_turns(&writer, &reader, 20);
}

/// A stopped mount holds up a change of others, until its leases have run out. No follower may show it before.
#[test]
fn a_follower_shows_nothing_that_another_mount_still_denies() {
    shared::replicated_cluster();
    let (meta, writer) = shared::own_volume();
    let leased = Mount::start(&meta);
    let reader = Mount::start_with(&meta, &["--no-leases", "--read-from", "any"]);
    let pid = leased.pid().expect("a process");
    for file in &writer.make_files_apart(20, 0o644) {
        leased.wait_for_lease(file, 0o644);
        process::signal(pid, libc::SIGSTOP);
        std::thread::scope(|scope| {
            scope.spawn(|| writer.set_mode(file, 0o600));
            wait_for("the follower to show it", || (reader.mode(file) == 0o600).then_some(()));
            process::signal(pid, libc::SIGCONT);
            assert_eq!(leased.mode(file), 0o600, "a follower has shown {file} already");
        });
    }
}
