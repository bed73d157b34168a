//! A program closes many written files one after the other: the others are uploaded while one close waits.

use holdfast_tests::files::object_count;
use holdfast_tests::mount::Mount;
use holdfast_tests::shared;
use std::fs::{self, File};
use std::io::Write;

const FILES: u8 = 60;
const FILE_BYTES: usize = 128 << 10;

fn written(mount: &Mount, number: u8) -> File {
    let mut file = File::create(mount.path(&number.to_string())).expect("creates");
    file.write_all(&vec![number; FILE_BYTES]).expect("writes");
    file
}

#[test]
fn a_series_of_closes_uploads_the_files_that_are_still_open() {
    const CLOSED: u8 = 20;
    let meta = shared::cluster().format("outputs");
    let mount = Mount::start_with(&meta, &["-o", "writeback=false"]);
    let other = Mount::start(&meta);
    let mut files: Vec<_> = (0..FILES).map(|number| written(&mount, number)).collect();
    (0..CLOSED).for_each(|_| drop(files.pop()));
    // A child process that reads the mount's counters would close the files too.
    assert!(object_count(&shared::bucket_of(&meta)) > usize::from(CLOSED));
    drop(files);
    assert_eq!(mount.object_count("put"), u64::from(FILES));
    for number in 0..FILES {
        assert!(fs::read(other.path(&number.to_string())).expect("reads") == vec![number; FILE_BYTES]);
    }
}

#[test]
fn files_that_are_written_and_closed_in_turn_leave_an_open_one_alone() {
    let meta = shared::cluster().format("turns");
    let mount = Mount::start_with(&meta, &["-o", "writeback=false"]);
    let _open = written(&mount, 0);
    (1..=5).for_each(|number| drop(written(&mount, number)));
    assert_eq!(object_count(&shared::bucket_of(&meta)), 5);
}
