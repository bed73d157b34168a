//! A suspend stops the monotonic clock. Nothing that was promised for a time may be used after one. Here that clock
//! crawls, and nobody can renew a promise. So only a process that notices the suspend stops answering.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::locker::{self, flock};
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use holdfast_tests::shim::Shim;
use std::fs;
use std::time::Duration;

const CRAWL: f64 = 0.01;

/// `call` must wait for the `silent` nodes after the machine of `sleeper` has slept.
fn waits_after_suspend(cluster: &Cluster, shim: &Shim, sleeper: u64, silent: &[u64], call: impl Fn() + Sync) {
    (0..20).for_each(|_| call());
    shim.set_clocks(sleeper, 0, CRAWL);
    silent.iter().for_each(|id| cluster.pause(*id));
    // The kernel's own cache of names ends.
    std::thread::sleep(Duration::from_millis(300));
    shim.add_suspend(sleeper, Duration::from_secs(3600));
    let was_answered = std::thread::scope(|scope| {
        let asking = scope.spawn(&call);
        std::thread::sleep(Duration::from_secs(1));
        let was_answered = asking.is_finished();
        shim.set_clocks(sleeper, 0, 1.0);
        silent.iter().for_each(|id| cluster.resume(*id));
        was_answered
    });
    assert!(!was_answered, "a promise has outlived the suspend");
}

fn sleepy_mount(flags: &[&str]) -> (Cluster, Shim, Mount) {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let shim = Shim::new(&process::scratch_dir("suspend"), 1..=1);
    let mount = Mount::start_as(&cluster.format("sleepy"), flags, |mut command| {
        command.envs(shim.env("1"));
        command
    });
    (cluster, shim, mount)
}

#[test]
fn no_lease_outlives_a_suspend() {
    let (cluster, shim, mount) = sleepy_mount(&[]);
    fs::write(mount.path("f"), b"").unwrap();
    waits_after_suspend(&cluster, &shim, 1, &[1], || assert!(mount.path("f").is_file()));
}

#[test]
fn no_ownership_outlives_a_suspend() {
    let (cluster, shim, mount) = sleepy_mount(&["--writeback"]);
    fs::create_dir(mount.path("own")).unwrap();
    (0..20).for_each(|number| fs::write(mount.path(&format!("own/{number}")), b"").unwrap());
    let file = locker::open(&mount.path("own/19"));
    waits_after_suspend(&cluster, &shim, 1, &[1], || assert!(file.metadata().is_ok()));
}

#[test]
fn no_delegation_outlives_a_suspend() {
    let (cluster, shim, mount) = sleepy_mount(&[]);
    let file = fs::File::create(mount.path("f")).unwrap();
    waits_after_suspend(&cluster, &shim, 1, &[1], || flock(&file, libc::LOCK_EX).unwrap());
    let is_free = || assert_eq!(locker::get(&file, libc::F_GETLK, libc::F_WRLCK, (0, 0)), None);
    waits_after_suspend(&cluster, &shim, 1, &[1], is_free);
}

#[test]
fn no_leader_lease_outlives_a_suspend() {
    let shim = Shim::new(&process::scratch_dir("suspend"), 1..=3);
    let cluster = Cluster::start_as(Shape { env: shim.env("{id}").to_vec(), ..Shape::without_sync() });
    let (mount, leader) = (Mount::start_with(&cluster.format("sleepy"), &["--no-leases"]), cluster.leader());
    let followers: Vec<_> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    waits_after_suspend(&cluster, &shim, leader, &followers, || assert!(!mount.path("f").exists()));
}
