//! A mount never waits for itself: neither while it starts nor for its logs.

use holdfast_tests::mount::{self, is_mounted};
use holdfast_tests::{process, shared};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

/// Descriptors of the mount's process. With the fewest it cannot start its threads, with the most it can serve.
const LIMITS: [u64; 6] = [10, 14, 18, 20, 22, 1024];
/// A directory that does not answer within this time hangs.
const ANSWERS_WITHIN: Duration = Duration::from_secs(20);

fn with_descriptors(mut command: Command, count: u64) -> Command {
    let limit = libc::rlimit { rlim_cur: count, rlim_max: count };
    // SAFETY: the pointer is to a limit of this function.
    let set = move || match unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) } {
        0 => Ok(()),
        _ => Err(std::io::Error::last_os_error()),
    };
    // SAFETY: the child makes one system call between fork and exec.
    unsafe { command.pre_exec(set) };
    command
}

#[test]
fn a_mount_that_dies_while_it_starts_leaves_its_directory_usable() {
    let (meta, mount) = shared::own_volume();
    for count in LIMITS {
        mount::detach(&mount.dir);
        let started = mount.try_again_as(&meta, &[], |command| with_descriptors(command, count));
        assert!(started.code == Some(0) || !is_mounted(&mount.dir), "with {count} descriptors: {started:?}");
        let mut ask = Command::new("stat");
        ask.args(["--file-system", "--format=%T"]).arg(&mount.dir);
        let answered = process::run_within(ask, ANSWERS_WITHIN);
        assert!(answered.code.is_some(), "with {count} descriptors, the directory hangs: {started:?}");
    }
}

#[test]
fn a_log_below_the_mounted_directory_is_not_opened_again_through_the_mount() {
    let (meta, mount) = shared::own_volume();
    mount.umount_when_idle();
    let log = mount.path("access.log");
    mount.try_again(&meta, &["--access-log", &log.to_string_lossy()]).ok("holdfast mount");
    process::signal(mount.pid().expect("it is served"), libc::SIGHUP);
    process::wait_for("the mount to say so", || mount.log_text().contains("SIGHUP: opened").then_some(()));
    let mut write = Command::new("cp");
    write.arg("/etc/hostname").arg(mount.path("f"));
    process::run_within(write, ANSWERS_WITHIN).ok("a write after SIGHUP");
    assert!(!log.exists(), "the mount hides its log");
}
