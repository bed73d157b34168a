//! A mount whose process has a pid namespace of its own, as in a container.

use holdfast_tests::mount::is_mounted;
use holdfast_tests::process::{self, Leftover};
use holdfast_tests::shared;
use std::fs;
use std::process::Command;
use std::time::Duration;

#[test]
fn umount_waits_for_the_process_of_the_mount_and_for_no_other() {
    let meta = shared::cluster().format("inner");
    let dir = process::scratch_dir("mnt");
    process::register(Leftover::Mount(dir.clone()));
    let mut command = Command::new("unshare");
    process::copy_env(&process::command("holdfast"), &mut command);
    command.args(["--pid", "--fork"]).arg(process::bin("holdfast")).args(["mount", &meta]).arg(&dir);
    let mut parent = process::spawn(command).expect("starts");
    process::wait_for("the mount", || is_mounted(&dir).then_some(()));
    let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", parent.id())).expect("reads");
    fs::write(dir.join("f"), vec![1; 4 << 20]).expect("writes");

    let mut umount = process::command("holdfast");
    umount.arg("umount").arg(&dir);
    let ended = process::run_within(umount, Duration::from_secs(30));
    let state = fs::read_to_string(format!("/proc/{}/stat", children.trim()));
    let _ = parent.wait();
    ended.ok("umount");
    assert!(state.is_err() || state.is_ok_and(|state| state.contains(") Z ")), "it has uploaded all, and ended");
}
