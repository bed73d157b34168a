//! A planted bug: a mount trusts its leases for longer than the leader has promised. A mount that was stopped while
//! others changed a file then shows what was.

use holdfast_proto::bugs::Bug;
use holdfast_proto::faults::PLANTED;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process;

const ROUNDS: usize = 20;
const BEFORE: u32 = 0o644;
const AFTER: u32 = 0o600;

/// How often a mount, with or without the bug, shows the old mode of a file.
fn stale_count(bug: Option<Bug>) -> usize {
    process::use_faulty_binaries();
    let cluster = Cluster::start_as(Shape::without_sync());
    let meta = cluster.format("v");
    let writer = Mount::start(&meta);
    let leased = Mount::start_as(&meta, &[], |mut command| {
        command.envs(bug.map(|bug| (PLANTED, bug.name())));
        command
    });
    let pid = leased.pid().expect("a process");
    let is_stale = |file: &&String| {
        leased.wait_for_lease(file, BEFORE);
        process::signal(pid, libc::SIGSTOP);
        writer.set_mode(file, AFTER);
        process::signal(pid, libc::SIGCONT);
        leased.mode(file) != AFTER
    };
    writer.make_files_apart(ROUNDS, BEFORE).iter().filter(is_stale).count()
}

#[test]
fn a_mount_that_trusts_its_leases_for_too_long_is_caught() {
    assert_eq!(stale_count(None), 0, "without the bug");
    // The bug shows only if the mount answers before it has read the recall.
    process::wait_for("a stale mode with the bug", || (stale_count(Some(Bug::LongLease)) > 0).then_some(()));
}
