//! Changes that a mount keeps for a while reach other mounts without any further call.

use holdfast_tests::process::{wait_for, with_own_fds};
use holdfast_tests::shared;
use std::fs::{self, File};
use std::io::Write;
use std::time::Duration;

#[test]
fn an_append_is_committed_although_its_file_stays_open() {
    let (here, there) = shared::fresh_dir_on_both();
    with_own_fds(move || {
        let mut log = File::options().append(true).create(true).open(here.join("log")).unwrap();
        log.write_all(b"line\n").unwrap();
        wait_for("the line", || (fs::read(there.join("log")).unwrap() == b"line\n").then_some(()));
    });
}

/// Sleeps for up to 30 seconds.
#[test]
fn an_access_time_reaches_other_mounts_while_its_reader_stays_mounted() {
    let (here, there) = shared::fresh_dir_on_both();
    fs::write(there.join("f"), b"data").unwrap();
    let accessed = || fs::metadata(there.join("f")).unwrap().accessed().unwrap();
    let before = accessed();
    std::thread::sleep(Duration::from_millis(100));
    fs::read(here.join("f")).unwrap();
    wait_for("the new access time", || (accessed() > before).then_some(()));
}
