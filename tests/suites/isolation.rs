//! The program `isolate` decides whether each other test has passed, and cleans up after it.

use holdfast_tests::mount::is_mounted;
use holdfast_tests::process::{self, Ended};
use holdfast_tests::shell;
use std::path::Path;

fn isolate(dir: &Path, script: &str) -> Ended {
    let mut command = process::command("isolate");
    command.arg("bash").args(shell::script("-ec", script)).current_dir(dir);
    process::run(command)
}

#[test]
fn a_failure_or_a_fatal_signal_of_a_test_is_passed_on() {
    let dir = process::scratch_dir("isolate");
    assert_eq!(isolate(&dir, "exit 101").code, Some(101));
    assert_eq!(isolate(&dir, "kill -TERM $$; sleep 60").code, Some(128 + libc::SIGTERM));
}

#[test]
fn neither_a_mount_nor_a_daemon_outlives_its_test() {
    let dir = process::scratch_dir("isolate");
    let ended = isolate(&dir, "mount -t tmpfs none .; setsid sleep 600 & echo $!").ok("isolate");
    let daemon = ended.stdout.trim().parse().expect("a process id");
    assert!(!process::signal(daemon, 0), "the daemon still runs");
    assert!(!is_mounted(&dir));
}
