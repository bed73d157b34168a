//! Limits of the bandwidth, on a running mount.

use crate::security::encryption::format;
use holdfast_tests::files::write_alone;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use std::fs;
use std::time::{Duration, Instant};

#[test]
fn a_limit_holds_transfers_back_until_the_volume_gets_another_one() {
    let (meta, other) = shared::own_volume();
    let mount = Mount::start_with(&meta, &["--upload-limit", "100K", "--download-limit", "100K"]);
    let write = |dir: &std::path::Path, name: &str, len| {
        fs::write(dir.join(name), vec![7; len])
            .and_then(|()| fs::File::open(dir.join(name))?.sync_all())
            .expect("writes");
    };
    ["a", "b"].iter().for_each(|name| write(&other.dir, name, 100 << 10));
    let began = Instant::now();
    assert!(["a", "b"].iter().all(|name| fs::read(mount.path(name)).is_ok()));
    ["c", "d"].iter().for_each(|name| write(&mount.dir, name, 100 << 10));
    // A busy machine only takes longer.
    assert!(began.elapsed() >= Duration::from_secs(2), "the second object in each direction waits for a second");

    shared::cluster().holdfast(&["config", &meta, "--upload-limit", "800"]).refused(2, "100MiB for megabits");
    shared::cluster().holdfast(&["config", &meta, "--upload-limit", "0"]).ok("config");
    process::signal(mount.pid().expect("it is served"), libc::SIGHUP);
    wait_for("the mount to follow", || mount.log_text().contains("a new upload_limit").then_some(()));
    let dir = mount.dir.clone();
    let writer = process::spawn_with_own_fds(move || write(&dir, "large", 24 << 20));
    wait_for("a write that the old limit would hold for minutes", || writer.is_finished().then_some(()));
    writer.join().expect("has written");
}

/// Otherwise others would wait for all of it, and the mount would give it up in the end.
#[test]
fn with_writeback_a_close_does_not_run_ahead_of_the_limit() {
    let mount = Mount::start_with(&shared::own_volume().0, &["--writeback", "--upload-limit", "4M"]);
    fs::create_dir(mount.path("d")).expect("makes");
    let began = Instant::now();
    write_alone(mount.path("d/f"), vec![7; 16 << 20]);
    assert!(began.elapsed() >= Duration::from_secs(2), "the last of four blocks has its turn after three seconds");
}

#[test]
fn a_small_file_does_not_wait_for_the_backlog_of_a_large_one() {
    const BLOCK_BYTES: usize = 256 << 10;
    const LARGE_BYTES: usize = 100 * BLOCK_BYTES;
    let meta = format(shared::cluster(), "backlog", &["--block-size", "256KiB"]);
    let mount = Mount::start_with(&meta, &["--upload-limit", "256K"]);
    let large = mount.path("large");
    let copy = process::spawn_with_own_fds(move || fs::write(large, vec![7; LARGE_BYTES]).expect("writes"));
    wait_for("the backlog", || (mount.object_count("put") >= 2).then_some(()));
    let before = mount.object_count("put");
    write_alone(mount.path("small"), vec![8; 100_000]);
    let passed = mount.object_count("put") - before;
    shared::cluster().holdfast(&["config", &meta, "--upload-limit", "0"]).ok("config");
    process::signal(mount.pid().expect("it is served"), libc::SIGHUP);
    copy.join().expect("has written");
    assert!(passed < 25, "it has waited for {passed} blocks");
}
