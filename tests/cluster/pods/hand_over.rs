//! Mounts outlive the pods of the driver. tests/suites/kubernetes/hand_over.sh does the same with real pods.

use super::Driver;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::files::write_alone;
use holdfast_tests::locker::Locker;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use std::fs;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::mpsc::TryRecvError;
use std::time::Duration;

/// A program in a pod, with one open file. Its descriptor is its own: a child's close would save its data.
fn program(pod: &Path) -> Locker {
    write_alone(pod.join("f"), Vec::new());
    Locker::new(&[&pod.join("f")])
}

/// Appends bytes during `work`, so the mount always has unsaved data, and then syncs. `work` gets a function that
/// waits for the next byte. Returns their number.
fn writes_during(program: &Locker, work: impl FnOnce(&dyn Fn())) -> usize {
    let (wrote, bytes) = std::sync::mpsc::channel();
    let done = program.start(move |files| {
        let mut count = 0;
        while wrote.send(()).is_ok() {
            count += files[0].write(b"x")?;
            std::thread::sleep(Duration::from_millis(20));
        }
        files[0].sync_all().map(|()| count)
    });
    // The write that is under way may have begun earlier.
    let next = || wait_for("a write", || (bytes.try_recv() != Err(TryRecvError::Empty)).then_some(()));
    work(&|| {
        bytes.try_iter().for_each(drop);
        (0..2).for_each(|_| next());
    });
    drop(bytes);
    wait_for("the program", || done.try_recv().ok()).expect("has only waited")
}

#[test]
fn a_program_keeps_its_file_and_its_unsaved_data_while_both_pods_are_replaced() {
    let meta = shared::cluster().format("replaced");
    let mut driver = Driver::start(&meta);
    let program = program(&driver.publish("replaced", "pod", false).expect("publishes"));
    let stop_node = |driver: &Driver| process::signal(driver.node.as_ref().unwrap().id(), libc::SIGTERM);
    let node_ends = |driver: &mut Driver| assert!(driver.node.take().unwrap().wait().expect("ends").success());
    let mut count = writes_during(&program, |goes_on| {
        // An update of both. The new pod of the mounts is there first, and the old one waits for a driver.
        let (first, next) = (driver.mount_keeper(), driver.start_mounts());
        let mut old = std::mem::replace(&mut driver.mounts, next);
        stop_node(&driver);
        node_ends(&mut driver);
        process::signal(old.id(), libc::SIGTERM);
        goes_on();
        assert_eq!(driver.mount_keeper(), first);
        driver.start_node(&meta);
        assert!(old.wait().expect("ends").success());
        goes_on();
        assert_ne!(driver.mount_keeper(), first);

        // The pod of the mounts is deleted, and then the driver's. That stays until the mount has a keeper again.
        process::signal(driver.mounts.id(), libc::SIGTERM);
        driver.mounts.wait().expect("ends");
        stop_node(&driver);
        driver.mounts = driver.start_mounts();
        node_ends(&mut driver);
        goes_on();
    });
    let deaths = |driver: &Driver| fs::read_to_string(driver.mounts_log()).expect("reads").matches("has died:").count();
    assert_eq!(deaths(&driver), 0, "a planned hand-over is no error");
    driver.start_node(&meta);
    driver.kill_mounts();
    count += writes_during(&program, |goes_on| {
        driver.mounts = driver.start_mounts();
        goes_on();
    });
    assert_eq!(deaths(&driver), 1);
    assert_eq!(fs::read(Mount::start(&meta).path("f")).expect("reads"), vec![b'x'; count]);
}

#[test]
fn programs_get_errors_if_no_pod_of_the_mounts_comes_back() {
    let meta = shared::cluster().format("forsaken");
    let mut driver = Driver::start(&meta);
    driver.kill_node();
    driver.start_node_with(&[&meta, "--patience", "1"]);
    let pod = driver.publish("forsaken", "pod", false).expect("publishes");
    let program = program(&pod);
    driver.kill_mounts();
    wait_for("an error", || {
        let synced = program.start(|files| files[0].write_all_at(b"a", 0).and_then(|()| files[0].sync_all()));
        wait_for("the program's call", || synced.try_recv().ok()).err()
    });
    driver.mounts = driver.start_mounts();
    wait_for("the volume to be back", || fs::write(pod.join("g"), b"again").ok());
}

#[test]
fn a_driver_that_is_killed_while_it_waits_for_a_dead_mount_ends() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let mut driver = Driver::start(&cluster.format("silent"));
    let volume_path = driver.publish("silent", "pod", false).expect("publishes").display().to_string();
    let request = super::NodeGetVolumeStatsRequest { volume_id: "silent".into(), volume_path, ..Default::default() };
    let mut node = driver.node();
    driver.wait_for_spare();
    cluster.pause(1);
    wait_for("a call that hangs", || {
        let call = node.node_get_volume_stats(request.clone());
        driver.runtime.block_on(async { tokio::time::timeout(Duration::from_secs(1), call).await }).err()
    });
    driver.kill_mounts();
    cluster.resume(1);
    let mut node = driver.node.take().unwrap();
    node.kill().expect("kills");
    wait_for("the driver to end", || node.try_wait().expect("waits"));
}
