//! The kernel's OOM killer ends the process that serves, and not its keeper. Needs a memory cgroup of version 1 or 2.

use super::volume;
use holdfast_tests::cgroup::Cgroup;
use holdfast_tests::files::write_alone;
use holdfast_tests::locker::Locker;
use holdfast_tests::mount::Mount;
use std::fs;
use std::io::Write;
use std::path::PathBuf;

const LIMIT_BYTES: usize = 48 << 20;
/// Less than a block, so it stays in memory.
const DIRTY_BYTES: usize = 3 << 20;
const FILES_COUNT: usize = LIMIT_BYTES / DIRTY_BYTES + 1;

#[test]
fn a_new_process_takes_over_after_the_oom_killer() {
    let ((_cluster, meta), cgroup) = (volume(), Cgroup::new(LIMIT_BYTES));
    // The default would shrink to fit the limit.
    let mount = Mount::start_lasting(&meta, &["--buffer-size", "256MiB"]);
    let other = Mount::start(&meta);
    let paths: Vec<_> = (0..FILES_COUNT).map(|number| mount.path(&number.to_string())).collect();
    paths.iter().for_each(|path| write_alone(path.clone(), Vec::new()));
    let program = Locker::new(&paths.iter().map(PathBuf::as_path).collect::<Vec<_>>());
    program.flock(libc::LOCK_EX).expect("locks");
    let keeper = mount.keeper_pid();
    fs::write(cgroup.dir.join("cgroup.procs"), keeper.to_string()).expect("joins");
    // So all memory of the server counts, as in a service or a container.
    mount.remount(&[]).ok("remount");
    let server = mount.serving_pid();

    // A write fails only if two processes die with it. Then its file is not checked.
    let results = program.run(|files| {
        let written: Vec<_> = files.iter().map(|mut file| file.write_all(&vec![7; DIRTY_BYTES])).collect();
        let synced = files.iter().zip(written).map(|(file, written)| written.and(file.sync_all()));
        synced.map(|result| result.map_err(|error| error.raw_os_error())).collect::<Vec<_>>()
    });
    assert!(mount.serving_pid() != server && mount.keeper_pid() == keeper, "only the server is killed");
    assert!(!mount.log_text().contains("written data has died"), "what was written is kept");
    for (number, result) in results.into_iter().enumerate() {
        let is_whole = || fs::read(other.path(&number.to_string())).expect("reads") == vec![7; DIRTY_BYTES];
        assert!(result.map_or_else(|errno| errno == Some(libc::EIO), |()| is_whole()), "file {number}: {result:?}");
    }
    assert_eq!(Locker::new(&[&other.path("0")]).flock(libc::LOCK_EX | libc::LOCK_NB), Err(libc::EAGAIN));
}
