//! SIGTERM does not end a mount while its uploads make progress.

use holdfast_tests::files::write_alone;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::scene::Scene;
use std::fs;

const BYTES: usize = 1 << 20;

/// The uploads are slow, so only the stage has the data when the signal comes. They outlast the timeout.
#[test]
fn sigterm_waits_for_the_uploads_of_the_stage() {
    let mut scene = Scene::start("--block-size 256KiB");
    let stage = "--writeback --stage-size 1G --cache-dir $DIR/cache --free-space-ratio 0";
    scene.mount(&format!("{stage} --upload-limit 256KiB --stop-timeout 1"));
    let mount = &scene.mounts[0];
    write_alone(mount.path("f"), vec![7; BYTES]);

    process::signal(mount.keeper_pid(), libc::SIGTERM);
    wait_for("the mount to end", || mount.pid().is_none().then_some(()));

    assert!(mount.log_text().contains("clean=true"));
    let other = Mount::start_with(&scene.meta, &["--stage-wait", "0"]);
    assert!(fs::read(other.path("f")).unwrap() == vec![7; BYTES]);
}
