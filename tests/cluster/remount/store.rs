//! A hand-over does not wait for the object store. What is not stored yet goes to the next process.

use super::{How, volume};
use crate::caches::disk_cache::bytes;
use crate::data::writeback_upkeep::volume_on_s3;
use crate::mounts::guard::{Stuck, threads};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::files::write_alone;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, spawn_with_own_fds, wait_for};
use holdfast_tests::shared;
use std::fs::{self, File};
use std::io::Write;
use std::time::Duration;

/// More than one block.
const LEN: usize = 4_500_000;

fn silence(store: &FaultyHttp) {
    store.inject("PUT", "/", Fault::Slow(Duration::from_secs(3_600)), u32::MAX);
}

/// The next process begins all uploads anew.
fn heal(store: &FaultyHttp, mount: &Mount) {
    store.heal();
    mount.remount(&[]).ok("remount");
}

#[test]
fn dirty_data_and_a_sync_that_waits_for_the_store_go_to_the_next_process() {
    let (_server, store, meta) = volume_on_s3("remount-dirty");
    let other = Mount::start(&meta);
    for how in [How::Remount, How::RemountWithoutResend, How::Kill] {
        let mount = how.mount(&meta, &["--buffer-size", "8MiB"]);
        silence(&store);
        let names = ["synced", "appended"].map(|name| format!("{how:?}-{name}"));
        // The first one waits in its sync. The second one waits for memory, within an append.
        let writers = [(&names[0], 5), (&names[1], 8)].map(|(name, writes_count)| {
            let path = mount.path(name);
            let writer = spawn_with_own_fds(move || {
                let mut file = File::options().append(true).create(true).open(path)?;
                file.write_all(&bytes(LEN, 1)).and_then(|()| file.sync_all())
            });
            wait_for("the writes", || (mount.request_count("write") >= writes_count).then_some(()));
            writer
        });
        how.hand_over(&mount);
        assert!(writers.iter().all(|writer| !writer.is_finished()));
        heal(&store, &mount);
        writers.into_iter().for_each(|writer| writer.join().expect("ends").expect("is saved"));
        assert!(names.iter().all(|name| fs::read(other.path(name)).expect("reads") == bytes(LEN, 1)));
    }
}

/// Makes directory `name`, in which the mount answers by itself. Its file `big` and a later name wait for the store.
fn write_behind(mount: &Mount, name: &str) {
    fs::create_dir(mount.path(name)).expect("makes");
    let (mut count, before) = (0, mount.asked_count(&["ahead"]));
    wait_for("the mount to own the directory", || {
        count += 1;
        write_alone(mount.path(&format!("{name}/{count}")), Vec::new());
        (mount.asked_count(&["ahead"]) > before).then_some(())
    });
    write_alone(mount.path(&format!("{name}/big")), bytes(100_000, 2));
    fs::create_dir(mount.path(&format!("{name}/later"))).expect("makes");
}

#[test]
fn steps_of_writeback_that_wait_for_the_store_survive_a_remount_and_a_kill() {
    let (_server, store, meta) = volume_on_s3("remount-steps");
    let other = Mount::start(&meta);
    for how in [How::Remount, How::RemountWithoutResend, How::Kill] {
        let (mount, name) = (how.mount(&meta, &["--writeback"]), format!("{how:?}"));
        silence(&store);
        write_behind(&mount, &name);
        how.hand_over(&mount);
        heal(&store, &mount);
        File::open(mount.path(&name)).and_then(|dir| dir.sync_all()).expect("has lost nothing");
        let dir = other.path(&name);
        assert!(fs::read(dir.join("big")).expect("reads") == bytes(100_000, 2) && dir.join("later").is_dir());
        mount.umount_when_idle();
    }
    shared::cluster().holdfast(&["fsck", &meta, "--deep"]).ok("fsck");
}

#[test]
fn the_stage_stays_with_its_mount() {
    let (_server, store, meta) = volume_on_s3("remount-stage");
    let cache = format!("writeback,cache-dir={},free-space-ratio=0", process::scratch_dir("stage").display());
    let mount = Mount::start_lasting(&meta, &["-o", &cache, "--stage-size", "1G"]);
    silence(&store);
    write_alone(mount.path("f"), bytes(100_000, 3));
    mount.kill_and_wait();
    mount.remount(&[]).ok("remount");
    assert!(fs::read(mount.path("f")).expect("reads") == bytes(100_000, 3));
    mount.remount(&["--cache-dir", "/nowhere"]).refused(2, "cache-dir");
    heal(&store, &mount);
    File::open(mount.path("f")).and_then(|file| file.sync_all()).expect("syncs");
    let other = Mount::start_with(&meta, &["--stage-wait", "0"]);
    assert!(fs::read(other.path("f")).expect("the sync has waited for the stage") == bytes(100_000, 3));
}

#[test]
fn a_read_that_hangs_and_a_thread_that_waits_for_it_hold_no_hand_over_up() {
    for how in [How::Remount, How::Kill] {
        let (cluster, meta) = volume();
        let (mount, other) = (how.mount(&meta, &[]), Mount::start(&meta));
        let mut stuck = Stuck::new(&cluster, &mount, &other);
        stuck.mend_store();
        how.hand_over(&mount);
        assert!(stuck.reader.wait().expect("ends").success() && stuck.locker.wait().expect("ends").success());
        wait_for("the old process to end", || threads(stuck.pid).is_empty().then_some(()));
    }
}
