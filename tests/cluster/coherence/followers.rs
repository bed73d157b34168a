//! Two mounts append to a log, and a reader on one of them follows it. It gets each line once.

use holdfast_tests::shared;
use std::fs::{self, File};
use std::io::{Read, Write};

#[test]
fn a_follower_gets_each_line_of_two_appending_mounts_once() {
    // An appender that also reads writes through the kernel's pages. A reader that comes first uses them.
    for (appender_reads, is_reader_first) in [(false, false), (false, true), (true, false), (true, true)] {
        let (here, there) = shared::fresh_dir_on_both();
        fs::write(here.join("log"), "head\n").unwrap();
        let early = is_reader_first.then(|| File::open(here.join("log")).unwrap());
        let mut near = File::options().read(appender_reads).append(true).open(here.join("log")).unwrap();
        let mut follower = early.unwrap_or_else(|| File::open(here.join("log")).unwrap());
        let mut seen = String::new();
        let mut follow = || {
            let mut buffer = [0; 999];
            let len = follower.read(&mut buffer).unwrap();
            seen.push_str(std::str::from_utf8(&buffer[..len]).unwrap());
        };
        follow();
        for round in 0..5 {
            near.write_all(format!("line {round} of the follower's mount\n").as_bytes()).unwrap();
            follow();
            let mut far = File::options().append(true).open(there.join("log")).unwrap();
            far.write_all(format!("far line {round}\n").as_bytes()).unwrap();
            drop(far);
            near.sync_all().unwrap();
            follow();
        }
        let log = fs::read_to_string(there.join("log")).unwrap();
        assert_eq!(seen, log, "appender reads: {appender_reads}, reader first: {is_reader_first}");
    }
}
